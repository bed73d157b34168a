apiVersion: v2
name: holdfast
description: Shared volumes for pods, and the metadata cluster that keeps their names
type: application
version: 0.10.0
appVersion: 0.10.0
# Older kubelets cannot register the driver.
kubeVersion: ">=1.29.0-0"
