# These values add two mirrors to https.yaml. The third instance is one that `--set NAME=null` has removed.
mirror:
  from: https://gw.dc1:8001
  sourceToken: true
  sourceCA: true
  args: [-max-delete=20]
  instances:
    app: [app/]
    global: [-exclude, private/, global/, default/]
    promoted: null
