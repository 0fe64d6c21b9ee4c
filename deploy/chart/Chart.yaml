apiVersion: v2
name: ringkv
description: A replicated key-value store beside Consul
version: 0.3.0
kubeVersion: ">=1.30.0-0" # for the gateways' preStop hook
