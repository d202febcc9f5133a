apiVersion: v2
name: quorate
description: A sharded, strongly consistent key-value cache that speaks the Redis protocol
type: application
version: 0.2.0
appVersion: 0.2.0
# The first version in which a StatefulSet deletes the volumes of scaled-down pods by default.
kubeVersion: '>=1.27.0-0'
keywords: [cache, key-value, redis, raft]
