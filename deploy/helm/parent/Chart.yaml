apiVersion: v2
name: parent
description: A chart for tests, which has ringkv as a dependency
version: 0.1.0
dependencies:
  - {name: ringkv, version: ">=0.2.0", condition: ringkv.enabled}
