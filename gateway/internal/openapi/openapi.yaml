# The source of /openapi.json. The gateway fills in info.version.
openapi: 3.0.3
info:
  title: ringkv
  description: |
    ringkv's own routes, as a gateway serves them. Nodes serve `/kv/`, `/list/`, `/export`, `/import` and `/du` alike.

    Below `/v1/`, a gateway serves Consul's API, which Consul documents:
    [KV](https://developer.hashicorp.com/consul/api-docs/kv),
    [transactions](https://developer.hashicorp.com/consul/api-docs/txn) and
    [sessions](https://developer.hashicorp.com/consul/api-docs/session). `/at/{time}/v1/kv/` is Consul's KV API as of a
    past time, and read-only.

    A `{key}` or `{folder}` may contain slashes, which may be sent as they are or as `%2F`. For the type
    `application/x-ndjson`, the schema describes each line. Later releases may add fields to any object.

    A request for such lines may have the header `Ringkv-End-Marker: true`, and over HTTP/1.0 it must. If a 200 has that
    header too, it is whole only if it ends with the additional line `{"end":true}`. Send the header behind any
    proxy, since some end a broken response cleanly.
  license: {name: Apache-2.0}
servers:
  - {url: ., description: The gateway that serves this document.}
security: [{}, {consulToken: []}, {bearer: []}]

paths:
  /kv/{key}:
    parameters: [$ref: '#/components/parameters/key', $ref: '#/components/parameters/keyInQuery']
    get:
      operationId: getKey
      tags: [keys]
      summary: Read a key
      parameters: &readParameters
        - $ref: '#/components/parameters/raw'
        - {name: stale, in: query, allowEmptyValue: true, schema: &present {type: boolean, enum: [true]},
           description: Read one replica. That needs no quorum but may be out of date.}
        - {name: consistent, in: query, allowEmptyValue: true, schema: *present,
           description: Read a quorum. That is the default and overrides `stale`.}
        - $ref: '#/components/parameters/ifMatch'
        - $ref: '#/components/parameters/ifNoneMatch'
      responses: &readResponses
        '200': {$ref: '#/components/responses/Value'}
        '304': {description: The value has a version in If-None-Match.}
        '404': &error {$ref: '#/components/responses/Error'}
        default: *error
    head:
      operationId: headKey
      tags: [keys]
      summary: Read the headers of a key
      parameters: *readParameters
      responses:
        '200': {description: The key has a value., headers: {ETag: &etag {$ref: '#/components/headers/ETag'}}}
        default: {description: The status that a GET would have.}
    put:
      operationId: putKey
      tags: [keys]
      summary: Write a key
      description: Stores the body with its Content-Type, and clears the key's flags.
      parameters:
        - {name: ttl, in: query, schema: {type: string, example: 30s},
           description: The key expires after this time. At least 10s.}
        - $ref: '#/components/parameters/ifMatch'
        - $ref: '#/components/parameters/ifNoneMatch'
      requestBody:
        content: {'*/*': {schema: &bytes {type: string, format: binary}}}
      responses:
        '200':
          description: The value is stored.
          headers: {ETag: *etag, Ringkv-Warning: &warning {$ref: '#/components/headers/Warning'}}
          content: {application/json: {schema: {$ref: '#/components/schemas/Stored'}}}
        '412': *error
        default: *error
    delete:
      operationId: deleteKey
      tags: [keys]
      summary: Delete a key
      parameters: [$ref: '#/components/parameters/ifMatch', $ref: '#/components/parameters/ifNoneMatch']
      responses:
        '200':
          description: The key has no value now.
          headers: {Ringkv-Warning: *warning}
          content: {application/json: {schema: {$ref: '#/components/schemas/Deleted'}}}
        '412': *error
        default: *error

  /list/{folder}:
    get:
      operationId: listFolder
      tags: [keys]
      summary: List the keys and subfolders of a folder
      description: Returns one page, in the order of the names' bytes. A list is no snapshot.
      parameters:
        - $ref: '#/components/parameters/folder'
        - $ref: '#/components/parameters/keyInQuery'
        - {name: recursive, in: query, allowEmptyValue: true, schema: &boolean {type: boolean},
           description: List the keys of all subfolders instead of their names.}
        - {name: values, in: query, allowEmptyValue: true, schema: *boolean, description: Add the values.}
        - {name: limit, in: query, schema: {type: integer, minimum: 1, default: 1000},
           description: The most keys and folders of a page together. More than 10000 counts as 10000.}
        - {name: after, in: query, schema: &string {type: string}, description: The `next` of the page before.}
      responses:
        '200':
          description: One page.
          headers: &leftOut {Ringkv-In-Consul: {$ref: '#/components/headers/InConsul'}}
          content: {application/json: {schema: {$ref: '#/components/schemas/Page'}}}
        default: *error

  /apply/{folder}:
    post:
      operationId: applyChanges
      tags: [keys]
      summary: Change up to 1,024 keys of a folder atomically
      parameters: [$ref: '#/components/parameters/folder', $ref: '#/components/parameters/dryRun']
      requestBody:
        required: true
        content: &changes {application/json: {schema: {$ref: '#/components/schemas/Changes'}}}
      responses:
        '200':
          description: All changes are committed.
          content: {application/json: {schema: {$ref: '#/components/schemas/Applied'}}}
        '412': *error
        default: *error

  /watch/{name}:
    get:
      operationId: watch
      tags: [keys]
      summary: Stream the changes of a folder or a key
      parameters:
        - $ref: '#/components/parameters/name'
        - $ref: '#/components/parameters/keyInQuery'
        - {name: cursor, in: query, schema: *string, description: Resume after the batch that ended with this cursor.}
        - {name: single, in: query, allowEmptyValue: true, schema: *boolean,
           description: The name is one key. It is required for a name that doesn't end in a slash.}
        - {name: once, in: query, allowEmptyValue: true, schema: *boolean, description: End after the first batch.}
        - {name: heartbeat, in: query, schema: {type: string, example: 10s},
           description: Send a batch at least this often. From 1s to 1m.}
        - {name: snapshot, in: query, allowEmptyValue: true, schema: *boolean,
           description: Have each end line say whether the copy is a snapshot.}
      responses:
        '200':
          description: Batches of lines, each up to an end line. A stream that fails ends with an error as a line.
          content:
            application/x-ndjson:
              schema:
                oneOf:
                  - $ref: '#/components/schemas/WatchReset'
                  - $ref: '#/components/schemas/Record'
                  - $ref: '#/components/schemas/WatchDelete'
                  - $ref: '#/components/schemas/WatchEnd'
                  - $ref: '#/components/schemas/Error'
        default: *error

  /log/{name}:
    get:
      operationId: getLog
      tags: [history]
      summary: List the changes of a key, or of all keys in a folder
      parameters:
        - $ref: '#/components/parameters/name'
        - $ref: '#/components/parameters/keyInQuery'
        - {name: since, in: query, schema: &pointInTime {$ref: '#/components/schemas/PointInTime'},
           description: Begin with what each key was at this time.}
        - {name: changed, in: query, allowEmptyValue: true, schema: *present,
           description: Only keys that changed after `since`. Empty lines keep a slow response alive.}
        - {name: snapshot, in: query, allowEmptyValue: true, schema: *present,
           description: End the log of a folder at the moment that the header Ringkv-At names.}
        - {name: values, in: query, schema: {type: integer, minimum: 1},
           description: Add the values that have up to so many bytes.}
      responses:
        '200':
          description: The changes, by key and oldest first.
          headers:
            Ringkv-Since: {description: Where the log begins., schema: &time {type: string, format: date-time}}
          content: {application/x-ndjson: {schema: {$ref: '#/components/schemas/LogEntry'}}}
        '410': *error
        default: *error

  /at/{time}/kv/{key}:
    get:
      operationId: getKeyAt
      tags: [history]
      summary: Read a key as of a past time
      parameters:
        - $ref: '#/components/parameters/time'
        - $ref: '#/components/parameters/key'
        - $ref: '#/components/parameters/keyInQuery'
        - $ref: '#/components/parameters/raw'
        - $ref: '#/components/parameters/ifMatch'
        - $ref: '#/components/parameters/ifNoneMatch'
      responses: *readResponses

  /at/{time}/export:
    get:
      operationId: exportAt
      tags: [history]
      summary: Export keys as of a past time
      parameters:
        - $ref: '#/components/parameters/time'
        - $ref: '#/components/parameters/prefix'
        - $ref: '#/components/parameters/after'
        - $ref: '#/components/parameters/locks'
        - &future {name: future, in: query, schema: &version {$ref: '#/components/schemas/Version'},
           description: The `future` that /cut has returned.}
      responses: &exportResponses
        '200':
          description: A line for each key, in key order. If the export fails halfway, the connection is aborted.
          headers: *leftOut
          content: {application/x-ndjson: {schema: {$ref: '#/components/schemas/Record'}}}
        default: *error

  /undo/{name}:
    post:
      operationId: undo
      tags: [history]
      summary: Restore a key, or keys of a folder, to a past time
      description: >-
        The undo of one key needs If-Match or If-None-Match. The undo of a folder names its keys and their present
        versions in the body, is atomic, and takes `dry-run`.
      parameters:
        - $ref: '#/components/parameters/name'
        - $ref: '#/components/parameters/keyInQuery'
        - {name: to, in: query, required: true, schema: *pointInTime}
        - $ref: '#/components/parameters/includeShadowed'
        - $ref: '#/components/parameters/dryRun'
        - $ref: '#/components/parameters/ifMatch'
        - $ref: '#/components/parameters/ifNoneMatch'
      requestBody: {content: *changes}
      responses:
        '200':
          description: The keys are as they were at that time.
          content:
            application/json:
              schema:
                anyOf:
                  - $ref: '#/components/schemas/Stored'
                  - $ref: '#/components/schemas/Deleted'
                  - $ref: '#/components/schemas/Applied'
        '412': *error
        default: *error

  /cut:
    get:
      operationId: getCut
      tags: [backup]
      summary: Find a time at which an export has every acknowledged write
      parameters: [*future]
      responses:
        '200':
          description: The parameters for /at/{time}/export.
          content:
            application/json:
              schema:
                type: object
                properties:
                  time: *time
                  future: *version
                  digest: *string
                  no_history: *boolean
        default: *error

  /export:
    get:
      operationId: export
      tags: [backup]
      summary: Export keys
      description: An export is no snapshot. The token must be allowed to read all of its keys.
      parameters:
        - $ref: '#/components/parameters/prefix'
        - $ref: '#/components/parameters/after'
        - $ref: '#/components/parameters/locks'
        - {name: key, in: query, schema: *string, description: Only this key. Its line has the holder of its lock.}
      responses: *exportResponses

  /import:
    post:
      operationId: import
      tags: [backup]
      summary: Import keys
      description: Stores the keys that have no value. The first line that fails ends the import.
      parameters: &importParameters
        - {name: replace, in: query, allowEmptyValue: true, schema: *boolean, description: Replace existing values.}
        - {name: include-locked, in: query, allowEmptyValue: true, schema: *boolean,
           description: Replace the keys of locks too.}
        - {name: compare, in: query, allowEmptyValue: true, schema: *boolean,
           description: Count the kept keys that have another value than their line. The first 20 are named.}
        - {name: skip-consul, in: query, allowEmptyValue: true, schema: *boolean,
           description: Count the keys that are in Consul instead of failing.}
        - $ref: '#/components/parameters/includeShadowed'
        - {name: was-shadowed, in: query, schema: &strings {type: array, items: *string},
           description: The entries of -consul-keys under which the file was made.}
        - {name: made, in: query, schema: *time, description: When the file was made.}
      requestBody: &importBody
        description: The lines of /export, or the array of `consul kv export`.
        content: {'*/*': {schema: *bytes}}
      responses: &importResponses
        '200':
          description: What became of the lines.
          content: {application/json: {schema: {$ref: '#/components/schemas/Imported'}}}
        default: *error

  /import/dry-run:
    post:
      operationId: importDryRun
      tags: [backup]
      summary: Count what an import would do, and store nothing
      parameters: *importParameters
      requestBody: *importBody
      responses: *importResponses

  /du:
    get:
      operationId: getUsage
      tags: [keys]
      summary: Count the keys and bytes of each folder below a prefix
      parameters: [$ref: '#/components/parameters/prefix', $ref: '#/components/parameters/after']
      responses:
        '200':
          description: A line for each folder. The keys directly in the prefix come last, under its name.
          headers: *leftOut
          content:
            application/x-ndjson:
              schema:
                type: object
                required: [name, keys, bytes]
                properties: {name: *string, keys: &integer {type: integer, format: int64}, bytes: *integer}
        default: *error

  /locks:
    get:
      operationId: getLocks
      tags: [keys]
      summary: List the keys that sessions hold
      description: This is a hint, and no consistent read. Each node that answers names up to 100 keys.
      parameters: [$ref: '#/components/parameters/prefix']
      responses:
        '200':
          description: The ID of the session, by key.
          content: {application/json: {schema: {type: object, additionalProperties: *string}}}
        default: *error

  /folders:
    get:
      operationId: getFolders
      tags: [migration]
      summary: Show which folders are in Consul, and which in ringkv
      responses:
        '200':
          description: The store of each folder, and what needs attention.
          content: {application/json: {schema: {$ref: '#/components/schemas/Folders'}}}
        '409': *error
        default: *error
    post:
      operationId: moveFolder
      tags: [migration]
      summary: Move a folder between Consul and ringkv
      description: Returns when the move has ended. Closing the connection cancels it.
      parameters:
        - {name: folder, in: query, required: true, allowEmptyValue: true, schema: *string,
           description: Empty for all keys.}
        - {name: to, in: query, required: true, schema: {type: string, enum: [ringkv, consul]}}
        - {name: hold, in: query, schema: {type: string, default: 5s},
           description: How long requests for the folder may wait. From 1s to 5m.}
        - {name: plan, in: query, allowEmptyValue: true, schema: *boolean, description: Only count.}
        - {name: obstacles, in: query, allowEmptyValue: true, schema: *boolean,
           description: Have a plan list why the folder can't move instead of failing with 409.}
        - {name: no-copy, in: query, allowEmptyValue: true, schema: *boolean, description: &flag See ringkv adopt -h.}
        - {name: split, in: query, allowEmptyValue: true, schema: *boolean, description: *flag}
        - {name: replace, in: query, allowEmptyValue: true, schema: *boolean, description: *flag}
        - {name: include-locked, in: query, allowEmptyValue: true, schema: *boolean, description: *flag}
      responses:
        '200':
          description: What the move has done, or would do.
          content: {application/json: {schema: {$ref: '#/components/schemas/FolderMoved'}}}
        '409': *error
        default: *error

  /sessions/seen:
    get:
      operationId: getSeenSessions
      tags: [migration]
      summary: Tell which sessions clients have used through this gateway
      description: The plan of an adoption asks all gateways. Only a gateway with -from-consul remembers sessions.
      parameters: [{name: session, in: query, schema: *string, description: The IDs of sessions with commas between them.}]
      responses:
        '200':
          description: Those of the IDs that this gateway has seen.
          content: {application/json: {schema: *strings}}
        default: *error

  /folders/restored:
    put:
      operationId: restoreFolders
      tags: [migration]
      summary: Store the owners of folders from a backup
      description: ringkv restore sends this. The owners count only after the loss of a cluster.
      requestBody:
        required: true
        description: The value that the key .ringkv/folders had.
        content: {application/json: {schema: {type: object}}}
      responses:
        '200':
          description: The owners are stored.
          content:
            application/json:
              schema: {type: object, required: [success], properties: {success: &success {type: boolean, enum: [true]}}}
        default: *error

  /:
    get:
      operationId: getOverview
      tags: [cluster]
      summary: Show the cluster's status as text, or to a browser the web page
      responses:
        '200':
          description: The text of ringkv status, or the page.
          content: {text/plain: {schema: *string}, text/html: {schema: *string}}
        default: *error

  /page/{file}:
    get:
      operationId: getPageFile
      tags: [cluster]
      summary: Read a script, style sheet or image of the web page
      security: []
      parameters: [{name: file, in: path, required: true, schema: *string}]
      responses:
        '200': {description: The file., content: {'*/*': {schema: *bytes}}}
        default: *error

  /cluster:
    get:
      operationId: getCluster
      tags: [cluster]
      summary: Show the cluster's status
      responses:
        '200':
          description: What ringkv status shows.
          content: {application/json: {schema: {$ref: '#/components/schemas/Cluster'}}}
        default: *error

  /ring:
    get:
      operationId: getRing
      tags: [cluster]
      summary: Show the placement
      responses:
        '200':
          description: The nodes, and any rebalance in progress.
          content: {application/json: {schema: {$ref: '#/components/schemas/Ring'}}}
        default: *error

  /ring/owners:
    get:
      operationId: getReplicas
      tags: [cluster]
      summary: Show the replicas of a key
      parameters: [&aboutKey {name: key, in: query, required: true, schema: *string}]
      responses:
        '200':
          description: The nodes that should hold the key.
          content:
            application/json:
              schema:
                type: object
                required: [key, slot, generation, owners]
                properties:
                  key: *string
                  slot: *integer
                  generation: *integer
                  owners:
                    type: array
                    items: {type: object, properties: {id: *string, address: *string, passing: *boolean}}
        default: *error

  /readers:
    get:
      operationId: getReaders
      tags: [cluster]
      summary: List the clients that watch a key
      parameters: [*aboutKey, {name: here, in: query, schema: *boolean, description: Ask no other gateway.}]
      responses:
        '200':
          description: The clients, oldest first.
          content:
            application/json:
              schema:
                type: object
                required: [key, readers, silent]
                properties:
                  key: *string
                  silent: &silent {type: array, items: *string, description: The gateways that didn't respond and why.}
                  readers:
                    type: array
                    items:
                      type: object
                      properties:
                        client: *string
                        gateway: *string
                        key: {type: string, description: The watched key or prefix.}
                        prefix: *boolean
                        since: *time
                        newest: {type: boolean, description: The client has the current value.}
                        waits: {type: boolean, description: A blocking query or a stream is open.}
        default: *error

  /top:
    get:
      operationId: getTop
      tags: [cluster]
      summary: Show the busiest keys, folders and clients of all gateways
      parameters:
        - {name: here, in: query, allowEmptyValue: true, schema: *boolean, description: Ask no other gateway.}
      responses:
        '200':
          description: Estimates from a sample of the requests, busiest first.
          content:
            application/json:
              schema:
                type: object
                required: [seconds, gateways, silent, requests_per_second, keys, folders, clients]
                properties:
                  seconds: {type: integer, description: The window over which the rates are averaged.}
                  gateways: *integer
                  silent: *silent
                  requests_per_second: &number {type: number}
                  keys: {type: array, items: {$ref: '#/components/schemas/Load'}}
                  folders: {type: array, items: {$ref: '#/components/schemas/Load'}}
                  clients:
                    type: array
                    items:
                      type: object
                      properties:
                        address: *string
                        user_agent: *string
                        token: {type: string, description: The token's description.}
                        requests_per_second: *number
                  restricted: {type: boolean, description: The token may not read all keys and gets no clients.}
        default: *error

  /traffic:
    get:
      operationId: getTraffic
      tags: [gateway]
      summary: Show this gateway's request rate and latency in the last ten minutes
      responses:
        '200':
          description: One point for each step, oldest first.
          content:
            application/json:
              schema:
                type: object
                required: [step_seconds, points]
                properties:
                  step_seconds: *number
                  points:
                    type: array
                    items:
                      type: object
                      description: Rates are per second, and latencies in seconds.
                      properties: {requests: *number, failed: *number, median: *number, p99: *number}
        default: *error

  /status:
    get:
      operationId: getStatus
      tags: [gateway]
      summary: Show this gateway's state
      responses:
        '200':
          description: The gateway's identity and settings, and the limits that it has reached recently.
          content:
            application/json:
              schema:
                type: object
                required: [id, version]
                properties:
                  id: *string
                  version: *string
                  cluster: *string
                  uptime_seconds: *number
                  ring:
                    type: object
                    nullable: true
                    properties: {generation: *integer, passing: *integer, away: *integer}
                  last_contact: {type: string, format: date-time, nullable: true}
                  replicas: *integer
                  write_quorum: *integer
                  read_quorum: *integer
                  access: {type: object, nullable: true, description: The state of authentication.}
                  limits: &limits {type: array, nullable: true, items: {$ref: '#/components/schemas/Limit'}}
        default: *error

  /livez:
    get:
      operationId: getLiveness
      tags: [gateway]
      summary: Check that the gateway runs
      security: []
      responses:
        '200': {description: The gateway runs., content: &text {text/plain: {schema: *string}}}

  /readyz:
    get:
      operationId: getReadiness
      tags: [gateway]
      summary: Check that the gateway can serve keys
      security: []
      responses: &readiness
        '200': {description: The gateway is ready., content: *text}
        '503': {description: The first line says why the gateway isn't ready., content: *text}

  /health-check:
    get:
      operationId: getHealth
      tags: [gateway]
      summary: Check readiness, with details for Consul's health check
      security: []
      parameters: [{name: node, in: query, schema: *string, description: Fail unless the gateway has this ID.}]
      responses: *readiness

  /metrics:
    get:
      operationId: getMetrics
      tags: [gateway]
      summary: Read the metrics
      security: []
      responses:
        '200': {description: The metrics in Prometheus' format., content: *text}
        default: *error

  /debug/pprof/{profile}:
    get:
      operationId: getProfile
      tags: [gateway]
      summary: Read a profile of Go's runtime
      description: Only for local requests of operators. The parameters are those of https://pkg.go.dev/net/http/pprof.
      parameters: [{name: profile, in: path, required: true, schema: {type: string, example: heap}}]
      responses:
        '200': {description: The profile., content: {'*/*': {schema: *bytes}}}
        default: *error

  /openapi.json:
    get:
      operationId: getOpenAPI
      tags: [gateway]
      summary: Read this document
      security: []
      responses:
        '200': {description: This document., content: {application/json: {schema: {type: object}}}}

components:
  securitySchemes:
    consulToken: {type: apiKey, in: header, name: X-Consul-Token, description: A Consul ACL token.}
    bearer: {type: http, scheme: bearer, description: A Consul ACL token.}

  parameters:
    key: {name: key, in: path, required: true, schema: {type: string, example: app/limit},
          description: 1 to 1024 bytes of UTF-8.}
    folder: {name: folder, in: path, required: true, schema: {type: string, example: app/},
             description: A name that ends in a slash. Empty for the top level.}
    name: {name: name, in: path, required: true, schema: {type: string, example: app/},
           description: A key or a folder. A folder ends in a slash or is empty for all keys.}
    keyInQuery:
      name: key
      in: query
      schema: *string
      description: >-
        Takes the place of the name in the path, which must then be empty. It is for names with a control character,
        or a segment `.` or `..`.
    time: {name: time, in: path, required: true, schema: *pointInTime}
    raw: {name: raw, in: query, allowEmptyValue: true, schema: *present,
          description: Send the value itself with its Content-Type.}
    prefix: {name: prefix, in: query, schema: *string, description: Only the keys that begin with this.}
    after: {name: after, in: query, schema: *string, description: Only the keys that sort after this.}
    locks: {name: locks, in: query, allowEmptyValue: true, schema: *present, description: Add the holders of locks.}
    dryRun: {name: dry-run, in: query, allowEmptyValue: true, schema: *boolean,
             description: Check permissions and sizes but not the versions. Write nothing.}
    includeShadowed: {name: include-shadowed, in: query, allowEmptyValue: true, schema: *boolean,
                      description: Also store values that -consul-keys shadows or has shadowed.}
    ifMatch: {name: If-Match, in: header, schema: *string,
              description: The key must have this version in double quotes. With `*` it must have a value.}
    ifNoneMatch: {name: If-None-Match, in: header, schema: *string,
                  description: The key must not have this version in double quotes. With `*` it must have no value.}

  headers:
    ETag: {description: The version in double quotes. For a raw value it ends in -raw., required: true, schema: *string}
    Warning: {description: A caution about the key's name or an ignored parameter., schema: *string}
    InConsul:
      description: >-
        The prefixes and suffixes of the keys that Consul has instead of ringkv. `...` stands for further ones, and for
        those that the token may not read.
      schema: *string

  responses:
    Value:
      description: The value in JSON. With `raw`, or an Accept header without JSON, the value itself.
      headers:
        ETag: *etag
        Ringkv-Ttl: {description: The time until the key expires., schema: {type: string, example: 29s}}
        Ringkv-Flags: {description: The flags that a client of Consul's API has set., schema: *string}
        Ringkv-Warning: *warning
      content:
        application/json: {schema: {$ref: '#/components/schemas/Value'}}
        '*/*': {schema: *bytes}
    Error:
      description: An error.
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Error'}}}

  schemas:
    Version: {type: string, pattern: '^[0-9a-f]{16}-[0-9a-f]{16}$', example: 000cdd2617b9a1c3-84d0d36bb0bf24ec}
    PointInTime:
      type: string
      description: A date and time with its zone, Unix seconds, or a version.
      example: '2026-12-24T14:05:00Z'

    Error:
      type: object
      description: Problem details (RFC 9457). Programs should go by `error` and `outcome`.
      required: [success, error, title, status, detail, outcome, retryable]
      properties:
        success: {type: boolean, enum: [false]}
        key: *string
        error:
          type: string
          enum: [bad_key, bad_request, forbidden, not_found, method_not_allowed, body_timeout, conflict, gone,
                 length_required, precondition_failed, value_too_large, key_too_long, expectation_failed,
                 headers_too_large, internal, not_supported, no_ring, quorum_unavailable, overloaded, not_ready,
                 outcome_unknown]
        title: *string
        status: {type: integer}
        detail: {type: string, description: The cause and the next step. It is for people.}
        outcome:
          type: string
          enum: [none, unknown]
          description: With `none`, nothing was written. With `unknown`, the write may be committed, now or later.
        retryable: {type: boolean, description: The same request may succeed later.}
        changed:
          type: array
          description: From /apply/ and /undo/, the keys that lack the expected version or whose new value has expired.
          items:
            type: object
            required: [key]
            properties:
              key: *string
              version: *version
              same: {type: boolean, description: The key already holds what the request would store.}
              deleted: *version
              expired: {type: boolean, description: The new value's expiry time has passed.}
        since: {type: string, format: date-time, description: With `gone`. Where the history begins.}
        line: {type: integer, description: From /import. The line that failed. The counts are of the earlier lines.}
        stored_later: {type: integer, description: From /import. Later lines that were under way and are stored.}
        <<: &importCounts
          stored: *integer
          kept: *integer
          expired: *integer
          different: *integer
          different_keys: *strings
          locked: *integer
          locked_key: *string
          in_consul: *integer
          in_consul_key: *string
          was_shadowed: *integer
          was_shadowed_key: *string

    Value:
      type: object
      required: [success, key, value, version]
      properties:
        success: *success
        key: *string
        value: *string
        encoding: &encoding {type: string, enum: [base64], description: Present if the value isn't UTF-8.}
        version: *version
    Stored:
      type: object
      required: [success, key, version]
      properties: {success: *success, key: *string, version: *version}
    Deleted:
      type: object
      required: [success, key, deleted]
      properties: {success: *success, key: *string, deleted: {type: boolean, description: The key had a value.}}

    Page:
      type: object
      required: [success, keys, folders]
      properties:
        success: *success
        keys: {type: array, items: {$ref: '#/components/schemas/ListedKey'}}
        folders: *strings
        next: {type: string, description: The `after` for the next page. The last page has none.}
        filtered: {type: boolean, description: Keys that the token may not read were left out.}
    ListedKey:
      type: object
      required: [key, version, size]
      properties:
        key: *string
        version: *version
        size: &size {type: integer, description: The length of the value in bytes.}
        <<: &metadata
          type: &type {type: string, description: The Content-Type.}
          type_base64: &base64 {type: string, format: byte, description: For bytes that aren't readable text.}
          flags: &flags {type: integer, format: uint64, minimum: 0, description: The flags of Consul's API.}
          expires: &expires {type: integer, format: int64, description: When the key expires in Unix seconds.}
          session: {type: string, description: The Consul session that holds the key's lock.}
        value: *string
        encoding: *encoding

    Record:
      type: object
      description: A key with its value. It has `key` or `key_base64`, and `value` or `value_base64`.
      required: [version]
      properties:
        key: *string
        key_base64: *base64
        value: *string
        value_base64: *base64
        version: *version
        <<: *metadata
        ends_with_session: *boolean
    Imported:
      type: object
      required: [success, stored, kept, expired]
      properties: {success: *success, warning: *string, <<: *importCounts}

    Changes:
      type: object
      required: [keys]
      properties:
        keys:
          type: array
          items:
            type: object
            description: >-
              Without `version`, the key must have no value. /apply/ needs one of `value`, `value_base64`, `delete` and
              `check`. /undo/ takes only `key` and `version`.
            required: [key]
            properties:
              key: *string
              version: *version
              value: *string
              value_base64: *base64
              delete: *boolean
              check: {type: boolean, description: The key must have its version and isn't written.}
              type: *type
              flags: *flags
              expires: *expires
    Applied:
      type: object
      description: It has no `version` if nothing had to be written.
      required: [success]
      properties:
        success: *success
        version: *version
        max_bytes: {type: integer, description: After a dry run. The gateway's -max-value.}

    WatchReset:
      type: object
      description: Forget all keys. The rest of the batch is the whole folder.
      required: [reset]
      properties: {reset: *boolean}
    WatchDelete:
      type: object
      required: [delete]
      properties: {key: *string, key_base64: *base64, delete: *boolean}
    WatchEnd:
      type: object
      description: The end of a batch.
      required: [cursor, keys, time]
      properties:
        cursor: *string
        keys: {type: integer, description: The size of the client's copy.}
        time: *time
        filtered: *boolean
        snapshot: *boolean
        cluster: *string

    LogEntry:
      type: object
      required: [key, time, change, version]
      properties:
        key: *string
        time: *time
        change: {type: string, enum: [put, delete, expire, lock, unlock]}
        size: *size
        version: *version
        known: *version
        value: *string
        value_base64: *base64
        <<: *metadata
        ends_with_session: *boolean
        shadowed: *boolean
        was_shadowed: *boolean
        by:
          type: object
          description: Who made the change.
          properties: {client: *string, gateway: *string, accessor: *string, description: *string}

    Folders:
      type: object
      required: [folders]
      properties:
        folders:
          type: object
          description: A key belongs to the longest folder that contains it.
          additionalProperties:
            type: object
            additionalProperties: true
            properties:
              in: {type: string, enum: [ringkv, consul, unknown]}
              turn: *integer
              since: *time
              consul_index: *integer
        move:
          type: object
          nullable: true
          properties: {id: *string, folder: *string, to: *string, step: *string, hold: *string}
        written_in_consul: &nullableStrings {type: array, nullable: true, items: *string}
        written_in_consul_count: *integer
        written_in_ringkv: *string
        other_gateways: *nullableStrings
        consul_error: *string
    FolderMoved:
      type: object
      required: [already, keys, copies, deletes]
      properties:
        already: *boolean
        keys: *integer
        copies: *integer
        deletes: *integer
        held_seconds: *number
        left_in_consul: *integer
        unprotected: *string
        ignores_key_list_policy: {type: boolean}
        written_in_consul: *nullableStrings
        written_in_consul_count: *integer
        replaced_in_ringkv: *strings
        replaced_in_ringkv_count: *integer
        revived_locks: *strings
        revived_locks_count: *integer
        unseen_holders: *strings
        silent_gateways: *strings
        old_keys: {type: object, properties: {consul_address: *string, folders: *strings}}
        obstacles: *strings
        obstacle_count: *integer

    Cluster:
      type: object
      required: [state, summary, nodes, todo]
      properties:
        state: {type: string, enum: [well, short, down]}
        summary: *string
        copies: {type: integer, description: The fewest copies that any key has.}
        replicas: *integer
        may_fail: {type: integer, description: How many more nodes can fail without an outage.}
        nodes: {type: array, items: {$ref: '#/components/schemas/Node'}}
        move: {$ref: '#/components/schemas/Rebalance'}
        move_left_seconds: *number
        todo: {type: array, items: {type: object, properties: {trouble: *string, do: *string}}}
        limits: *limits
        unavailable_slots: *integer
        awaited: *nullableStrings
        awaited_room: *nullableStrings
        room_lacking_bytes: *integer
        split_locks: {type: integer, description: Locks of adopted folders that have another holder in Consul.}
        backup:
          type: object
          nullable: true
          properties: {time: *time, name: *string, keys: *integer, in_consul: *boolean}
        cluster: *string
        foreign_nodes:
          type: array
          nullable: true
          items: {type: object, properties: {id: *string, address: *string, cluster: *string}}
        wrong_clocks:
          type: array
          nullable: true
          items: {type: object, properties: {program: *string, ahead_seconds: *number, witness: *string}}
    Node:
      type: object
      description: A node that doesn't answer lacks `version` and the figures of its data.
      required: [id, state]
      properties:
        id: *string
        address: *string
        state: {type: string, example: up}
        reason: *string
        zone: *string
        weight: *integer
        slots: *integer
        evicted: *boolean
        version: *string
        keys: *integer
        bytes: *integer
        disk_free_bytes: *integer
        disk_size_bytes: *integer
        move_rate: *integer
        damaged: *integer
        unrepaired: *integer
        history_copying: *boolean
        slots_owned: *integer
        slots_unsettled: *integer
        tombstones: *integer
        failure: *string
        leaving: {type: object, properties: {detail: *string}}
    Rebalance:
      type: object
      nullable: true
      properties:
        from: *integer
        to: *integer
        why: *string
        slots: *integer
        settled: *integer
        progress: *number
        waiting: *nullableStrings
    Limit:
      type: object
      description: A capacity limit that was reached recently.
      properties: {node: *string, name: *string, value: *integer, what: *string, do: *string, count: *integer, last: *time}
    Ring:
      type: object
      required: [generation, replicas, slots, nodes, away, joining, lost]
      properties:
        generation: *integer
        age_seconds: *number
        replicas: *integer
        slots: *integer
        nodes: &ringNodes {type: array, items: {$ref: '#/components/schemas/RingNode'}}
        away: *ringNodes
        joining: *ringNodes
        lost: *strings
        move: {$ref: '#/components/schemas/Rebalance'}
    RingNode:
      type: object
      required: [id]
      properties:
        {id: *string, address: *string, zone: *string, weight: *integer, slots: *integer, share: *number, since: *time}
    Load:
      type: object
      description: The load of a key or a folder.
      properties:
        key: *string
        folder: *string
        reads_per_second: *number
        writes_per_second: *number
        bytes_per_second: *number
        client: {type: string, description: The address and user agent of the busiest client.}
        client_requests_per_second: *number
