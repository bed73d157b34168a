"""Prints a token that gives access to a container of Azure until 2100: make-sas.py ACCOUNT CONTAINER, with the key of
the account in AZURE_STORAGE_ACCOUNT_KEY.
"""
import base64
import hashlib
import hmac
import os
import sys
from urllib.parse import urlencode

account, container = sys.argv[1:]
token = {"sp": "rcwdl", "se": "2100-01-01T00:00:00Z", "sv": "2021-12-02", "sr": "c"}
resource = f"/blob/{account}/{container}"
# Start, identifier, addresses and protocol are empty, and so are the seven fields after the kind of resource.
fields = [token["sp"], "", token["se"], resource, "", "", "", token["sv"], token["sr"], *[""] * 7]
key = base64.b64decode(os.environ["AZURE_STORAGE_ACCOUNT_KEY"])
token["sig"] = base64.b64encode(hmac.new(key, "\n".join(fields).encode(), hashlib.sha256).digest()).decode()
print(urlencode(token))
