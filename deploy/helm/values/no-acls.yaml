# Without ACLs, the chart needs a value of `trust`. This one was its default up to 0.12, and covers Docker's networks.
trust: auto,10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,100.64.0.0/10,fc00::/7
