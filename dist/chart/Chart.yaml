apiVersion: v2
name: lictor
description: Service discovery with Consul's API and DNS
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.26.0-0"
