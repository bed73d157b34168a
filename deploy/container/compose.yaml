# Three metadata nodes, a mount and both gateways, to try Holdfast on one machine. They have no TLS and share one disk:
# do not use this for data that matters.
#
#   podman-compose --file deploy/container/compose.yaml up --detach          # or docker compose
#   podman exec -it holdfast-client sh -c 'echo hello >/mnt/trial/hello; ls -l /mnt/trial'
#   curl --user trial:trial-secret http://127.0.0.1:9007/hello               # WebDAV; S3 is on port 9000
#   podman-compose --file deploy/container/compose.yaml down --volumes
#
# deploy/container/Dockerfile builds the image.
services:
  meta1: &node
    image: holdfast
    container_name: meta1
    user: holdfast
    command: metad --id 1 --init
    environment: &nodes
      HOLDFAST_METAD_PEERS: 1=meta1:9460,2=meta2:9460,3=meta3:9460
      HOLDFAST_METAD_LISTEN: 0.0.0.0:9460
      HOLDFAST_METAD_DATA_DIR: /var/lib/holdfast
      HOLDFAST_METAD_INSECURE: "true"
    volumes: [meta1:/var/lib/holdfast]
  meta2:
    <<: *node
    container_name: meta2
    command: metad --id 2
    volumes: [meta2:/var/lib/holdfast]
  meta3:
    <<: *node
    container_name: meta3
    command: metad --id 3
    volumes: [meta3:/var/lib/holdfast]
  client:
    image: holdfast
    container_name: holdfast-client
    # FUSE needs the device and SYS_ADMIN. With SYS_PTRACE, the mount sees the open files of all its users.
    devices: [/dev/fuse]
    cap_add: [SYS_ADMIN, SYS_PTRACE]
    security_opt: [apparmor=unconfined]
    environment:
      HOLDFAST_CLUSTER: meta1:9460,meta2:9460,meta3:9460
    volumes: [objects:/objects]
    command:
      - sh
      - -ec
      - |
        holdfast cluster wait
        holdfast status trial >/dev/null 2>&1 || holdfast format trial --storage file --bucket /objects
        mkdir -p /mnt/trial
        exec holdfast mount trial /mnt/trial
  gateway: &gateway
    image: holdfast
    container_name: holdfast-gateway
    environment:
      HOLDFAST_CLUSTER: meta1:9460,meta2:9460,meta3:9460
      HOLDFAST_GATEWAY_ACCESS_KEY: trial
      HOLDFAST_GATEWAY_SECRET_KEY: trial-secret
      HOLDFAST_GATEWAY_INSECURE: "true"
      HOLDFAST_GATEWAY_METRICS: 0.0.0.0:9568
    volumes: [objects:/objects]
    # It fails until the client has made the volume.
    restart: on-failure
    command: holdfast gateway trial 0.0.0.0:9000
    ports: ["127.0.0.1:9000:9000"]
  webdav:
    <<: *gateway
    container_name: holdfast-webdav
    command: holdfast webdav trial 0.0.0.0:9007
    ports: ["127.0.0.1:9007:9007"]
volumes: {meta1: , meta2: , meta3: , objects: }
