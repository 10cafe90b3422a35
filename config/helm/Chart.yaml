apiVersion: v2
name: quorate
description: A leaderless object store with an S3-compatible API
type: application
version: 0.5.0-dev
appVersion: 0.5.0-dev
kubeVersion: ">=1.25.0-0"
