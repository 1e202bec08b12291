apiVersion: v2
name: leasehold
description: A distributed lock service with fencing tokens
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.27.0-0"
