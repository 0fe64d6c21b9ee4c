# The source of /openapi.json. The gateway fills in info.version.
# A route with JSON lines declares 4XX and 5XX: oapi-codegen would parse its lines as a default response.
openapi: 3.0.3
info:
  title: ringkv
  description: |
    ringkv's own routes, as a gateway serves them. Nodes serve `/kv/`, `/list/`, `/export`, `/import` and `/du` alike.

    Below `/v1/`, a gateway serves Consul's API, which Consul documents:
    [KV](https://developer.hashicorp.com/consul/api-docs/kv),
    [transactions](https://developer.hashicorp.com/consul/api-docs/txn) and
    [sessions](https://developer.hashicorp.com/consul/api-docs/session). `/at/{time}/v1/kv/` is Consul's KV API as of a
    past time. All routes below `/at/` take only GET and HEAD. All routes are also served below `/as/{machine}`, where
    `/v1/kv/`, `/kv/`, `/list/`, `/export` and `/watch/` read the keys as that machine sees them during a rollout.

    A `{key}` or `{folder}` may contain slashes, which may be sent as they are or as `%2F`. For the type
    `application/x-ndjson`, the schema describes each line. Later releases may add fields to any object.

    A request for such lines may have the header `Ringkv-End-Marker: true`, and over HTTP/1.0 it must. If a 200 has that
    header too, it is whole only if it ends with the additional line `{"end":true}`. Send the header behind any
    proxy, since some end a broken response cleanly.

    A write may have the header `Ringkv-Run`, with eight random hexadecimal digits. Its version then ends in those, so a job
    can find its own writes in `/log/`.

    A write may have the header `Ringkv-Reason`, whose text `/log/` shows as the `reason` of its changes. The text may be
    percent-encoded UTF-8, and is cut to 512 bytes.

    With the header `Ringkv-Keep-Alive: true`, an export and `/du` send an empty line every 10 seconds, and repeat that
    header. An error with a status below 500 that comes after the first line is then the last line.

    A boolean parameter without a value is true. A value that means neither true nor false gets 400.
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
        - name: stale
          in: query
          allowEmptyValue: true
          schema: &boolean {type: boolean}
          description: >-
            Read one random replica. That needs no quorum, but the value may be out of date, and even older than that of
            the previous read.
        - {name: consistent, in: query, allowEmptyValue: true, schema: *boolean,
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
      description: >-
        Stores the body with its Content-Type, and clears the key's flags. The type application/x-www-form-urlencoded,
        which `curl -d` adds, isn't stored. A body with `Content-Encoding: gzip` is stored decompressed, whereas /v1/kv/
        stores the bytes as they arrive.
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
          headers:
            ETag: *etag
            Ringkv-Warning: &warning {$ref: '#/components/headers/Warning'}
            Ringkv-Warning-Name: &warningName {$ref: '#/components/headers/WarningName'}
          content: {application/json: {schema: {$ref: '#/components/schemas/Stored'}}}
        '412': *error
        default: *error
    delete:
      operationId: deleteKey
      tags: [keys]
      summary: Delete a key
      parameters:
        - $ref: '#/components/parameters/ifMatch'
        - $ref: '#/components/parameters/ifNoneMatch'
      responses:
        '200':
          description: The key has no value now.
          headers: {Ringkv-Warning: *warning, Ringkv-Warning-Name: *warningName}
          content: {application/json: {schema: {$ref: '#/components/schemas/Deleted'}}}
        '412': *error
        default: *error

  /list/{folder}:
    get:
      operationId: listFolder
      tags: [keys]
      summary: List the keys and subfolders of a folder
      description: |
        Returns one page, in the order of the names' bytes. `/list/app` means `/list/app/`, and a folder without keys is
        an empty list. Each page is a snapshot, but two pages are of different moments. Without `values`, the cost of
        a page depends on the size of neither the values nor the subfolders.

        A subfolder is listed if the token may read a key in it. As in Consul, a client without a token isn't told that
        keys were left out. It gets 403 unless it may read the folder's name or a key in the folder.
      parameters:
        - $ref: '#/components/parameters/folder'
        - $ref: '#/components/parameters/keyInQuery'
        - {name: recursive, in: query, allowEmptyValue: true, schema: *boolean,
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
      description: |
        Keys are named in full, and must be in the folder. With an empty folder they may be anywhere. A key that already
        holds its new value isn't written. Checked keys count apart from written keys, against the same limit. A larger
        request gets 413, and one that names a key in Consul gets 501.

        A new value keeps the key's lock, and its type and flags unless the request gives them. The key expires only if
        the request gives `expires`.
      parameters:
        - $ref: '#/components/parameters/folder'
        - $ref: '#/components/parameters/dryRun'
        - $ref: '#/components/parameters/batch'
        - $ref: '#/components/parameters/bulk'
        - name: no-other-keys
          in: query
          allowEmptyValue: true
          description: >-
            Fail with 412 if the folder has a readable key that the request doesn't name. Keys of locks and semaphores,
            and keys that are named like dot files, don't count.
          schema: {type: boolean}
        - name: recurse
          in: query
          allowEmptyValue: true
          description: >-
            Delete the whole folder at one moment, whatever its size. The body needs `up_to`, and its `keys` are empty or
            missing. A key stays unless its version is at most `up_to`, or is one of `versions`. The request gets 413 if over
            1,024 keys would have to stay, and 501 during an upgrade.
          schema: {type: boolean}
      requestBody:
        required: true
        content: &changes {application/json: {schema: {$ref: '#/components/schemas/Changes'}}}
      responses:
        '200':
          description: All changes are committed. With `batch`, each key has its own result.
          content: {application/json: {schema: {$ref: '#/components/schemas/Applied'}}}
        '412': *error
        default: *error

  /syntax/{key}:
    post:
      operationId: checkSyntax
      tags: [keys]
      summary: Check a value for broken JSON or YAML, and for a merge conflict
      description: |
        The web page asks this before it writes. The request needs the permission to write the key, but neither reads
        nor writes it. The key's extension tells the format, or else `old`, or else `value`. Values above 1 MiB aren't
        checked.
      parameters: [$ref: '#/components/parameters/key', $ref: '#/components/parameters/keyInQuery']
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object, required: [value], properties: {old: *string, value: *string}}
      responses:
        '200':
          description: The verdict. Only a broken value has a format, a line and a reason.
          content:
            application/json:
              schema:
                type: object
                required: [broken]
                properties:
                  broken: *boolean
                  format: {type: string, description: 'JSON, YAML, or text for any other format.'}
                  line: {type: integer, minimum: 1}
                  reason: *string
        default: *error

  /rollouts:
    get:
      operationId: listRollouts
      tags: [keys]
      summary: List the running rollouts of which the token may read the folder or a planned key
      parameters:
        - name: machines
          in: query
          allowEmptyValue: true
          schema: *boolean
          description: Adds `reached_machines`. With ACLs, the request then fails if Consul's catalog can't be read.
      responses:
        '200':
          description: The rollouts, in the order of their folders.
          content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/Rollout'}}}}
        default: *error

  /ended-rollouts:
    get:
      operationId: listEndedRollouts
      tags: [keys]
      summary: List the last rollouts that have ended, of which the token may read the folder or a planned key
      responses:
        '200':
          description: The rollouts, oldest first.
          content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/EndedRollout'}}}}
        default: *error

  /rollouts/{folder}:
    parameters: [$ref: '#/components/parameters/folder']
    post:
      operationId: beginRollout
      tags: [keys]
      summary: Store a plan, which no machine sees yet
      description: >-
        `ringkv apply -rollout` drives these routes, which never change a key. All need `key:write` on the planned keys.
        A rollout ends unless it is renewed within 30 seconds.
      parameters: [$ref: '#/components/parameters/dryRun']
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [service, machines, waves, change]
              properties:
                service: {type: string}
                machines: {type: array, items: {type: string}, description: Node names in the order of the waves.}
                waves: &waves {type: array, items: {type: integer}, description: The planned size of each wave.}
                change: {$ref: '#/components/schemas/Changes'}
                warnings: &warnings
                  type: object
                  additionalProperties: {type: array, items: {type: string}}
                  description: By machine, the names of the checks that warned at the start of the rollout.
      responses: &rollout
        '200':
          description: The rollout.
          content: {application/json: {schema: {$ref: '#/components/schemas/Rollout'}}}
        '409': *error
        default: *error
    put:
      operationId: renewRollout
      tags: [keys]
      summary: Store the progress of a rollout, which never goes back, and renew its lease
      parameters: [{name: id, in: query, required: true, schema: {type: string}}]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                reached: &reached {type: integer, description: How many of the first machines see the change.}
                held: &held {type: integer, description: How many reached machines are past their hold.}
                passed: &passed {type: boolean, description: The change is being committed and can't be aborted.}
      responses: *rollout
    delete:
      operationId: endRollout
      tags: [keys]
      summary: End a rollout, so that all machines see the stored keys
      parameters:
        - {name: id, in: query, schema: {type: string}, description: The driver sends this. An abort doesn't.}
        - name: abort
          in: query
          schema: {type: string}
          description: The ID of the rollout to abort. If the folder has another rollout by now, the response is 409.
      responses: *rollout

  /mirrors:
    get:
      operationId: listMirrors
      tags: [keys]
      summary: List the checkpoints of the mirrored folders that the token may read
      responses:
        '200':
          description: The checkpoints, in the order of their folders.
          content:
            application/json:
              schema:
                type: object
                required: [cluster, max_bytes, mirrors]
                properties:
                  cluster: {type: string, description: The ID of this cluster. It is empty while that isn't known.}
                  max_bytes: {type: integer, description: The limit on the new keys and values of one step.}
                  mirrors: {type: array, items: {$ref: '#/components/schemas/Checkpoint'}}
                  filtered: {type: boolean, description: The token may not read the folder of some active mirror.}
        default: *error

  /mirrors/{folder}:
    get:
      operationId: sumMirroredRange
      tags: [keys]
      summary: Get the hash of a range of a mirrored folder, or those of some keys
      description: >-
        `ringkv mirror` compares the hash of a range with a `digest` of the source's /watch/. That needs `range`,
        `expires-after` and `max-bytes`, and leaves out the keys that the token may not read, and those that end with their
        session. With `name`, the response has `keys` instead, and a denied key gets 403. Both need `key:read` on the folder.
      parameters:
        - $ref: '#/components/parameters/folder'
        - {name: range, in: query, schema: *string, description: Like `resend` of /watch/.}
        - {name: exclude, in: query, schema: {type: array, items: *string}, description: Prefixes that are relative to the folder.}
        - {name: expires-after, in: query, schema: {type: integer, format: int64}, description: That of the digest.}
        - {name: max-bytes, in: query, schema: {type: integer, format: int64},
           description: The sum ends once it has more `bytes`.}
        - {name: stem, in: query, schema: *string, description: What stands between the folder and each `name`.}
        - {name: name, in: query, schema: {type: array, maxItems: 120, items: *string}, description: The rest of each key.}
      responses:
        '200':
          description: The sum, or the keys.
          content:
            application/json:
              schema:
                type: object
                properties:
                  hash: {type: string, description: The decimal sum of the keys' hashes.}
                  bytes: {type: integer, format: int64, description: The size of their values and of their names within the folder.}
                  keys:
                    type: array
                    description: One for each `name`, in order. A key without a value has only `key`.
                    items:
                      type: object
                      required: [key]
                      properties:
                        key: *string
                        version: *string
                        hash: {type: string, description: What the key adds to the `digest` of a checkpoint.}
                        expires: {type: integer, format: int64, description: The expiry time in Unix seconds.}
                        bytes: {type: integer, description: The size of the value.}
                        locked: {type: boolean, description: A session holds the key.}
        default: *error
    post:
      operationId: storeMirrorStep
      tags: [keys]
      summary: Change up to 1,023 keys of a mirrored folder atomically, together with its checkpoint
      description: |
        `ringkv mirror` and `ringkv promote` drive this route. It needs `key:write` on the folder and on each key. The
        empty folder stands for all keys.

        The request is as for /apply/, but keys may have any name, can't be only checked, and don't keep their type or
        flags. One key must be `.ringkv/writers/mirrors/HASH`, where HASH is the first 16 bytes of the SHA-256 of the
        folder, in hexadecimal. Its value is the new Checkpoint, of at most 8 KiB. If that has `verified`, the request
        doesn't create a key without `expires` that another route has deleted after that version, and after the one
        in the header `Ringkv-Deleted-Until`.
      parameters:
        - $ref: '#/components/parameters/folder'
        - $ref: '#/components/parameters/dryRun'
        - $ref: '#/components/parameters/bulk'
      requestBody:
        required: true
        content: *changes
      responses:
        '200':
          description: The keys and the checkpoint are committed.
          content: {application/json: {schema: {$ref: '#/components/schemas/Applied'}}}
        '412': *error
        default: *error

  /watch/{name}:
    get:
      operationId: watch
      tags: [keys]
      summary: Stream the changes of a folder or a key
      description: Lines don't show the holders of locks. An unknown parameter gets 400.
      parameters:
        - $ref: '#/components/parameters/name'
        - $ref: '#/components/parameters/keyInQuery'
        - name: cursor
          in: query
          schema: *string
          description: Resume after the batch that ended with this cursor, at any gateway. Empty is the same as none.
        - name: single
          in: query
          allowEmptyValue: true
          schema: *boolean
          description: >-
            Watch one key. The parameter is required for a name that doesn't end in a slash, and refused for a folder.
            If the key has changed since `cursor`, the first batch begins with `reset`.
        - {name: once, in: query, allowEmptyValue: true, schema: *boolean, description: End after the first batch.}
        - name: heartbeat
          in: query
          schema: {type: string, default: 20s}
          description: Send a batch at least this often, after checking for changes with a quorum read. From 1s to 1m.
        - {name: snapshot, in: query, allowEmptyValue: true, schema: *boolean,
           description: Have the end line of each batch confirm that it is a snapshot. It always is.}
        - name: paged
          in: query
          allowEmptyValue: true
          schema: *boolean
          description: >-
            For `ringkv mirror`, and only for a folder. It adds `session` and `ends_with_session` to locked keys, and a line
            with `source` to the first batch and to each heartbeat. It needs no cache, so the folder may have any size. A batch may
            have unchanged keys, and comes in parts, after each of which the stream can resume. In place of `reset` there
            are pages. Empty lines keep the stream alive. It ends with `filtered` if the token may not read some key.
        - name: compare
          in: query
          allowEmptyValue: true
          schema: *string
          description: >-
            With `paged`. After each catch-up and every 12 hours, batches end with the `digest` of one range after another.
            The first range begins behind this key.
        - {name: exclude, in: query, schema: {type: array, items: *string},
           description: With `paged`. Digests leave out the keys with these prefixes behind the folder's name.}
        - {name: unpaced, in: query, allowEmptyValue: true, schema: *boolean,
           description: With `compare`. The digests after a catch-up come without pauses.}
        - name: bookmark
          in: query
          schema: *string
          description: >-
            With `compare`. The `bookmark` of an earlier batch. If all nodes can still name the changes since, the stream needs
            no catch-up, and its first batch ends with another one.
        - name: resend
          in: query
          schema: {type: array, items: *string}
          description: >-
            With `paged`. The first batch begins with all keys of these ranges. Each is the `after` and the `up_to` of a
            digest in base64url without padding, with a dot between them.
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
                  - $ref: '#/components/schemas/WatchSource'
                  - $ref: '#/components/schemas/WatchEnd'
                  - $ref: '#/components/schemas/WatchPage'
                  - $ref: '#/components/schemas/WatchPartEnd'
                  - $ref: '#/components/schemas/Error'
        4XX: *error
        5XX: *error

  /log/{name}:
    get:
      operationId: getLog
      tags: [history]
      summary: List the changes of a key, or of all keys in a folder
      description: >-
        Without `since`, the log begins at the start of the retained history. A value that a key had when the log begins
        is a `put` with its earlier time. To read that value, use Ringkv-Since as the time.
      parameters:
        - $ref: '#/components/parameters/name'
        - $ref: '#/components/parameters/keyInQuery'
        - {name: since, in: query, schema: &pointInTime {$ref: '#/components/schemas/PointInTime'},
           description: Begin with what each key was at this time.}
        - name: or-founding
          in: query
          allowEmptyValue: true
          schema: *boolean
          description: >-
            If `since` is before the cluster was founded, and its history is complete, begin at the founding in place of
            a 410.
        - name: past-owners
          in: query
          allowEmptyValue: true
          schema: *boolean
          description: >-
            Select the keys that ringkv owned at `since`, each until its release to Consul. Folders that were adopted later
            are left out, in place of a 410.
        - name: changed
          in: query
          allowEmptyValue: true
          schema: *boolean
          description: >-
            Only keys that changed after `since`, at a cost in proportion to the changes. Empty lines keep a slow
            response alive.
        - name: unless-mirrored
          in: query
          allowEmptyValue: true
          schema: *boolean
          description: Send no lines if only the steps of mirrors have written since `since`. `ringkv mirror` looks for other writers with it.
        - name: first-and-last
          in: query
          allowEmptyValue: true
          schema: *boolean
          description: >-
            Skip most changes of a key that has many. What the key was at `since`, its first change and its last are as
            in the whole log. Ignore the lines in between.
        - name: snapshot
          in: query
          allowEmptyValue: true
          schema: *boolean
          description: >-
            End the log of a folder at the moment that the header Ringkv-At names. The log then has every write that was
            acknowledged before the request, and only whole transactions, so use it to choose keys for /undo/. It fails
            if a transaction meanwhile changes keys that are dated in the future.
        - {name: values, in: query, schema: {type: integer, minimum: 1},
           description: "Add the values that have up to so many bytes, if the token may read old values."}
      responses:
        '200':
          description: The changes, by key and oldest first. If the log fails halfway, the connection is aborted.
          headers:
            Ringkv-Since: {description: Where the log begins., schema: &time {type: string, format: date-time}}
            Ringkv-Partial:
              description: >-
                Only without `since`. A node that is slow, down or catching up may have changes from before
                Ringkv-Since.
              schema: *boolean
          content: {application/x-ndjson: {schema: {$ref: '#/components/schemas/LogEntry'}}}
        '410': *error
        4XX: *error
        5XX: *error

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
      description: >-
        The export is a snapshot, and begins half a second after the time at the earliest. If the clocks agree, it has
        every write that was acknowledged before the time, and none that began later. To continue a broken export, send
        the same time and `after`. Values keep their `expires`. Keys that end with their session are included, and an
        import makes them permanent.
      parameters:
        - $ref: '#/components/parameters/time'
        - $ref: '#/components/parameters/prefix'
        - $ref: '#/components/parameters/after'
        - $ref: '#/components/parameters/locks'
        - &future {name: future, in: query, schema: &version {$ref: '#/components/schemas/Version'},
           description: The `future` that /cut has returned.}
        - name: mark-dropped
          in: query
          allowEmptyValue: true
          schema: {type: boolean}
          description: >-
            Go on behind a key whose value at that time was erased or dropped from history, and send a line with
            `"dropped":true` for it. Otherwise the export fails there with `value_dropped`.
      responses: &exportResponses
        '200':
          description: A line for each key, in key order. If the export fails halfway, the connection is aborted.
          headers: *leftOut
          content: {application/x-ndjson: {schema: {$ref: '#/components/schemas/Record'}}}
        4XX: *error
        5XX: *error

  /erase/{name}:
    post:
      operationId: erase
      tags: [history]
      summary: Erase the old values of a key from the disks of all nodes
      description: >-
        This needs the operators' permission, and key:write on the key. Nothing can undo it. The current value stays. The
        response has a line each second. Its last line has `"success":true` if no node has an old value, and none can get one
        back. Otherwise an error follows, and the gateway aborts the connection. A repeated request finishes the job.
        A name that was never a key has no old value either, so check `found`, too. If Consul owns the key's folder, the
        request also deletes ringkv's old copy, and Consul's value stays. That fails with 409 during an adoption of the folder.
      parameters:
        - $ref: '#/components/parameters/name'
        - $ref: '#/components/parameters/keyInQuery'
      responses:
        '200':
          description: The progress of the nodes.
          content:
            application/x-ndjson:
              schema:
                type: object
                required: [nodes, done, success, versions]
                properties:
                  done: {type: boolean}
                  success: {type: boolean}
                  versions: {type: integer, description: "The number of the key's values in history, with the current one."}
                  found:
                    type: string
                    enum: [values, current, name, nothing]
                    description: >-
                      What the cluster has had under the exact name; only with `success`. `values`: an old value that isn't empty,
                      also if it was erased before. `name`: only empty values, as a folder's marker has, or an aborted
                      transaction. `nothing`: the name is probably wrong.
                      `current`: the key's only known value is its current one, which stays.
                  nodes:
                    type: array
                    items:
                      type: object
                      required: [id, files, files_left, files_rewritten]
                      properties:
                        id: {type: string}
                        files: {type: integer}
                        files_left: {type: integer, description: The files that the node has yet to search.}
                        files_rewritten: {type: integer}
                        problem: {type: string, description: "Why the node may still have an old value, and what to do."}
        4XX: *error
        5XX: *error

  /undo/{name}:
    post:
      operationId: undo
      tags: [history]
      summary: Restore a key, or keys of a folder, to a past time
      description: |
        The undo of one key needs If-Match or If-None-Match, with which even `app/` names one key. The undo of a folder
        names its keys and their present versions in the body, takes `dry-run`, and is atomic unless it has `batch`.

        An undo restores the value with its type, flags and expiry, and gets 409 if that value has expired. Unlike
        `ringkv undo`, it also changes locked keys, but it never restores a lock. If one key had no value then, and has
        none now, the response is 200 with `"deleted":false`.
      parameters:
        - $ref: '#/components/parameters/name'
        - $ref: '#/components/parameters/keyInQuery'
        - {name: to, in: query, required: true, schema: *pointInTime}
        - $ref: '#/components/parameters/dryRun'
        - $ref: '#/components/parameters/batch'
        - $ref: '#/components/parameters/ifMatch'
        - $ref: '#/components/parameters/ifNoneMatch'
      requestBody: {content: *changes}
      responses:
        '200':
          description: The keys are as they were at that time. With `batch`, each key has its own result.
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
      parameters:
        - *future
        - name: previous
          in: query
          schema: *time
          description: >-
            The time of the previous backup. If the present second began later, and no key has changed since, `time` is
            that second, which an export hardly has to wait for. Otherwise `time` lies ahead.
        - name: owners-since
          in: query
          schema: *time
          description: Return only `owners`. The token must be allowed to read all folders that they name.
      responses:
        '200':
          description: The parameters for /at/{time}/export.
          content:
            application/json:
              schema:
                type: object
                description: >-
                  `future` is present if keys are dated in the future. Pass it to the export to get their newest values.
                  If one of those keys has changed since, /cut with that `future` returns another `digest`.
                properties:
                  time: *time
                  future: *version
                  digest: *string
                  no_history: {type: boolean, description: The nodes have no history for a snapshot. Use /export.}
                  owners:
                    type: array
                    items: {type: object}
                    description: The `folders` of the ownership table at `owners-since`, and after each later change.
        default: *error

  /export:
    get:
      operationId: export
      tags: [backup]
      summary: Export keys
      description: >-
        An export is a snapshot. To resume one, send the key of the last complete line as `after`. The token must be
        allowed to read all keys with the prefix.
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
      description: |
        Stores the keys that have no value. The body may have about twice -max-value, but no more than -max-inflight,
        also after decompression. Of several lines for one key, the last one wins, and the others count as `kept`, or
        with `replace` as `stored`.

        The first line that fails ends the import, and the earlier lines stay stored. But an error in a JSON array, or
        in a file whose encoding is ambiguous, stores nothing. Keys that are in Consul, and those of `was-shadowed`, get 501.
      parameters: &importParameters
        - {name: replace, in: query, allowEmptyValue: true, schema: *boolean,
           description: Replace existing values. An equal key counts as stored and keeps its version.}
        - {name: include-locked, in: query, allowEmptyValue: true, schema: *boolean,
           description: Replace the keys of locks too.}
        - {name: compare, in: query, allowEmptyValue: true, schema: *boolean,
           description: "Without `replace`. Count the kept keys whose value, type, flags or expiry differ from their line."}
        - {name: skip-consul, in: query, allowEmptyValue: true, schema: *boolean,
           description: Count the keys that are in Consul and the old copies instead of failing.}
        - {name: include-shadowed, in: query, allowEmptyValue: true, schema: *boolean, description: Ignore `was-shadowed`.}
        - $ref: '#/components/parameters/bulk'
        - {name: need, in: query, allowEmptyValue: true, schema: *boolean,
           description: Only in a dry run. Count the room that the import would take.}
        - name: was-shadowed
          in: query
          schema: &strings {type: array, items: *string}
          description: >-
            The `consul_keys` of a backup's manifest: prefixes, and suffixes that begin with *. Clients saw Consul's values of
            those keys, so the ones in the file are old copies, and aren't stored.
        - {name: made, in: query, schema: *time, description: When the file was made. It has no effect.}
      requestBody: &importBody
        description: >-
          The lines of /export, or the array of `consul kv export`. A line needs no `version`, and must not have
          `session`. With curl, use `--data-binary @FILE`.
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

  /room:
    post:
      operationId: checkRoom
      tags: [backup]
      summary: Check whether some keys fit into the memory and the disks of the nodes
      description: >-
        `ringkv restore`, `undo` and `mirror` ask this before their first key. It needs a valid token, and reserves
        nothing. A 507 says how much each node lacks.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/Need'}}}
      responses:
        '200':
          description: The keys fit.
          content:
            application/json:
              schema: {type: object, required: [success], properties: {success: {type: boolean, enum: [true]}}}
        default: *error

  /history-room:
    post:
      operationId: checkHistory
      tags: [history]
      summary: Check whether a change fits into the history of the nodes
      description: >-
        A change fits if a majority of the replicas of each of its slots can keep the values that it replaces, and
        those that it reads. A node that doesn't respond counts as able to. The check needs a valid
        token, and reserves nothing.
      parameters:
        - {name: since, in: query, schema: {type: string},
           description: For an undo. The version as of which it reads old values. Later history must not be evicted.}
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              description: The bytes of the change on each replica of a slot, by the slot's number.
              additionalProperties:
                type: object
                properties:
                  replaced: {type: integer, format: int64, minimum: 0, description: The lines that enter history.}
                  written: {type: integer, format: int64, minimum: 0, description: The new lines.}
                  read: {type: integer, format: int64, minimum: 0, description: The old values that an undo reads.}
      responses:
        '200':
          description: The result of the check.
          content:
            application/json:
              schema:
                type: object
                required: [success, fits]
                properties:
                  success: {type: boolean, enum: [true]}
                  fits: {type: boolean}
                  shortfall: {type: string, description: "Unless it fits: the nodes, the cause and the missing size."}
        default: *error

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
        4XX: *error
        5XX: *error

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
      description: Both methods get 409 unless the gateway has -from-consul, or some folders are still in Consul.
      responses:
        '200':
          description: The store of each folder, and what needs attention.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Folders'}}
            application/x-ndjson: &folderJob {schema: {$ref: '#/components/schemas/FolderJobLine'}}
        '409': *error
        default: *error
    post:
      operationId: moveFolder
      tags: [migration]
      summary: Move a folder between Consul and ringkv
      description: >-
        Returns when the move has ended. Closing the connection cancels it. A 409 says why the folder can't move. After
        an error, the folder hasn't moved, unless the `outcome` is `unknown`, or the gateway is shutting down. In the
        phases `verify` and `cleanup`, it has moved.
      parameters:
        - {name: folder, in: query, required: true, allowEmptyValue: true, schema: *string,
           description: Empty for all keys.}
        - {name: to, in: query, required: true, schema: {type: string, enum: [ringkv, consul]}}
        - {name: hold, in: query, schema: {type: string, default: 5s},
           description: How long requests for the folder may wait. From 1s to 5m.}
        - {name: plan, in: query, allowEmptyValue: true, schema: *boolean, description: Only count. Move nothing.}
        - $ref: '#/components/parameters/bulk'
        - name: obstacles
          in: query
          allowEmptyValue: true
          schema: *boolean
          description: >-
            Have a plan list why the folder can't move, instead of failing with 409. Some reasons still get 409, such as
            a folder outside -from-consul.
        - name: sample
          in: query
          allowEmptyValue: true
          schema: *boolean
          description: >-
            Let the plan of a large folder's first adoption read only a sample of the values. It then has `sampled_bytes`, and
            leaves the obstacles in values and locks to the move.
        - name: sampled-bytes
          in: query
          schema: {type: integer, format: int64}
          description: >-
            The `sampled_bytes` of the plan. The move checks the free space again before it copies more. Without
            `include-locked`, it gets 409 if no gateway has seen the holder of a lock.
        - {name: no-copy, in: query, allowEmptyValue: true, schema: *boolean, description: &flag See ringkv adopt -h.}
        - {name: split, in: query, allowEmptyValue: true, schema: *boolean, description: *flag}
        - {name: replace, in: query, allowEmptyValue: true, schema: *boolean, description: *flag}
        - {name: include-locked, in: query, allowEmptyValue: true, schema: *boolean, description: *flag}
      responses:
        '200':
          description: What the move has done, or would do.
          content:
            application/json: {schema: {$ref: '#/components/schemas/FolderMoved'}}
            application/x-ndjson: *folderJob
        '409': *error
        default: *error

  /folders/finish:
    post:
      operationId: finishFolder
      tags: [migration]
      summary: Delete the old copies of an adopted folder in Consul
      description: >-
        Changes no client's key in ringkv. A 409 says why the copies can't be deleted. After an error, some may be gone, and the
        request can be repeated.
      parameters:
        - {name: folder, in: query, required: true, allowEmptyValue: true, schema: *string,
           description: Empty for all adopted folders.}
        - {name: plan, in: query, allowEmptyValue: true, schema: *boolean, description: Only count. Delete nothing.}
        - name: include-written
          in: query
          schema: {type: integer, format: int64}
          description: >-
            The `written_index` of a plan. Also delete the keys that have changed in Consul since the adoption, up to that
            index. Any other such key gets 409, except in a plan.
        - name: include-deleted
          in: query
          schema: {type: integer, format: int64}
          description: >-
            The `deleted_in_consul_count` of a plan. Go on although so many keys were deleted in Consul since the adoption.
            They stay in ringkv. A higher number of such keys gets 409, except in a plan.
      responses:
        '200':
          description: What was deleted, or would be.
          content:
            application/json: {schema: {$ref: '#/components/schemas/FolderFinished'}}
            application/x-ndjson: *folderJob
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

  /folders/consul-keys:
    delete:
      operationId: endConsulKeys
      tags: [migration]
      summary: End the entries of -consul-keys that an upgrade has left in the table of folders
      description: >-
        Until then, requests for their keys get 501. No keys move: afterwards the store that owns a key's folder serves
        it. The changelog has the steps.
      responses:
        '200':
          description: The table has no such entries.
          content:
            application/json:
              schema: {type: object, required: [success], properties: {success: {type: boolean, enum: [true]}}}
        default: *error

  /folders/restored:
    put:
      operationId: restoreFolders
      tags: [migration]
      summary: Store the owners of folders from a backup
      description: >-
        ringkv restore sends this, to a gateway or a node. The owners are stored below .ringkv/writers/, and count only
        after the loss of a cluster.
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

  /open:
    post:
      operationId: openCluster
      tags: [cluster]
      summary: Open a rebuilt cluster to its clients
      description: >-
        A cluster that has replaced a lost one is closed: requests for keys get `not_ready`, unless they have the header
        `Ringkv-Restore: true`. ringkv restore sends that header, and this request once all keys are back. It changes nothing
        in an open cluster.
      responses:
        '200':
          description: The cluster is open.
          content:
            application/json:
              schema: {type: object, required: [success], properties: {success: *success}}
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
        '307': {description: The browser has to use HTTPS for the page.}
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
      parameters:
        - *aboutKey
        - {name: here, in: query, allowEmptyValue: true, schema: *boolean, description: Ask no other gateway.}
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
                        in_rollout: {type: boolean, description: A rollout shows planned values to the client.}
        default: *error

  /top:
    get:
      operationId: getTop
      tags: [cluster]
      summary: Show the busiest keys, folders and clients of all gateways
      description: Each list has at most 20 rows.
      parameters:
        - name: here
          in: query
          allowEmptyValue: true
          schema: *boolean
          description: Return this gateway's whole report, with up to 100 keys, 100 folders and 20 clients.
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
                  gateways: {type: integer, format: int64, description: The number of gateways that are included.}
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
                        bytes_per_second: *number
                  holders:
                    type: array
                    description: The clients that hold 100 connections or 1 MiB of `-max-inflight` at a gateway now.
                    items:
                      type: object
                      properties:
                        address: *string
                        user_agent: *string
                        token: {type: string, description: The token's description.}
                        connections: {type: integer, format: int64}
                        waiting: {type: integer, format: int64, description: Blocking queries and streams.}
                        inflight_bytes: {type: integer, format: int64}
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
                  wire: {type: integer, description: The newest version of the wire protocol that the gateway speaks.}
                  cluster: *string
                  label: {type: string, description: The gateway's -label.}
                  uptime_seconds: *number
                  ring:
                    type: object
                    nullable: true
                    properties: {generation: *integer, passing: *integer, away: *integer}
                  last_contact: {type: string, format: date-time, nullable: true}
                  replicas: *integer
                  write_quorum: *integer
                  read_quorum: *integer
                  access: {$ref: '#/components/schemas/Access'}
                  limits: &limits {type: array, nullable: true, items: {$ref: '#/components/schemas/Limit'}}
                  certificates:
                    type: array
                    items:
                      type: object
                      properties:
                        use: {type: string, description: https or consul.}
                        expires: {type: string, format: date-time, description: The earliest expiry time in the chain.}
                        expiring: {type: boolean, description: A certificate has expired or is overdue for renewal.}
                        issuer_expires: {type: string, format: date-time, description: Set if that is a CA's.}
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
    bulk:
      name: Ringkv-Bulk
      in: header
      schema: {type: string, enum: ['true']}
      description: >-
        The request belongs to a job that has an end, and whose room has been checked by /room, or by the plan of an
        adoption. Its new keys don't count as growth, and are refused only when all room is used.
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
        or a segment `.` or `..`. The response repeats the name, URL-encoded, in the header Ringkv-Key.
    time:
      name: time
      in: path
      required: true
      schema: *pointInTime
      description: >-
        The response names the time in the header Ringkv-At. A time before the history gets 410. The nodes wait for a
        time in the future, but one that is further ahead than both -max-clock-skew and 5 seconds gets 400.
    raw: {name: raw, in: query, allowEmptyValue: true, schema: *boolean,
          description: Send the value itself with its Content-Type. Even a JSON value then has no schema.}
    prefix: {name: prefix, in: query, schema: *string, description: Only the keys that begin with this.}
    after: {name: after, in: query, schema: *string, description: Only the keys that sort after this.}
    locks: {name: locks, in: query, allowEmptyValue: true, schema: *boolean, description: Add the holders of locks.}
    dryRun:
      name: dry-run
      in: query
      allowEmptyValue: true
      schema: *boolean
      description: >-
        Write nothing. Check permissions, sizes, and that the cluster supports transactions, but not the keys' versions.
    batch:
      name: batch
      in: query
      allowEmptyValue: true
      schema: *boolean
      description: >-
        Write or check each key independently, and not in a transaction. A batch has up to 128 keys, and 256 KiB of new
        keys and values, or -max-value if that is less. It may leave any key undone, and always leaves those with a
        conflict or a lock: send each of them in a request of its own. It also writes a key that already holds its new
        value. After an error with the outcome `none`, no key was written.
    ifMatch: {name: If-Match, in: header, schema: *string,
              description: The key must have this version or ETag. With `*` it must have a value.}
    ifNoneMatch: {name: If-None-Match, in: header, schema: *string,
                  description: The key must not have this version or ETag. With `*` it must have no value.}

  headers:
    ETag:
      description: >-
        The version in double quotes. For a raw value it ends in -raw, so that no cache takes that for the JSON.
        If-Match accepts both forms. A 412 for one key has its current version here, if it has a value.
      required: true
      schema: *string
    Warning: {description: A caution about the key's name or an ignored parameter., schema: *string}
    WarningName:
      description: >-
        Names the first `Ringkv-Warning` for programs: `key_name` if the key's name will cause trouble. Other warnings have no name.
      schema: *string
    InConsul:
      description: >-
        Up to five prefixes and suffixes of the keys that the response leaves out because Consul has them,
        percent-encoded and separated by commas. `*` stands for all folders that haven't moved to ringkv yet. `...`
        stands for further names, and for those that the token may not read. /log/ has this header too.
      schema: *string

  responses:
    Value:
      description: The value in JSON. With `raw`, or an Accept header without JSON, the value itself.
      headers:
        ETag: *etag
        Ringkv-Ttl: {description: The time until the key expires., schema: {type: string, example: 29s}}
        Ringkv-Session: {description: The Consul session that holds the key's lock., schema: *string}
        Ringkv-Flags: {description: The flags that a client of Consul's API has set., schema: *string}
        Ringkv-Warning: *warning
        Ringkv-Warning-Name: *warningName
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
      description: >-
        A date and time with its zone, Unix seconds, or a version. With the `time` or `version` of a line of /log/, a
        key is read as that line shows it.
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
                 outcome_unknown, folder_stopped, value_dropped]
        title: *string
        status: {type: integer}
        detail: {type: string, description: The cause and the next step. It is for people.}
        outcome:
          type: string
          enum: [none, unknown]
          description: With `none`, nothing was written. With `unknown`, the write may be committed, now or later.
        retryable: {type: boolean, description: The same request may succeed later.}
        needs:
          type: string
          description: With `forbidden`, the permission that a request without a token needs. It is for people.
          example: key:read on this key
        changed:
          type: array
          description: From /apply/ and /undo/, the keys that lack the expected version or whose new value has expired.
          items:
            type: object
            description: >-
              `version` is the key's current version, if it has a value. `deleted` is the version of the deletion, if
              that is known and the request deletes a key that is deleted already.
            required: [key]
            properties:
              key: *string
              version: *version
              same: {type: boolean, description: The key already holds what the request would store.}
              deleted: *version
              expired: {type: boolean, description: The new value's expiry time has passed.}
        since: {type: string, format: date-time, description: With `gone`. Where the history begins.}
        partial: {type: boolean, description: 'With `gone`. A node that is slow, down or catching up may have earlier history.'}
        line: {type: integer, description: From /import. The line that failed. The counts are of the earlier lines.}
        stored_later: {type: integer, description: From /import. Later lines that were under way and are stored.}
        <<: &importCounts
          stored: {type: integer, format: int64, description: The keys that were written.}
          kept: {type: integer, format: int64, description: The keys that kept their existing value.}
          expired: {type: integer, format: int64, description: The keys whose TTL had ended.}
          different:
            type: integer
            format: int64
            description: With `compare`. The kept keys that differ from their line.
          different_keys: {type: array, items: *string, description: The first 20 of the `different` keys.}
          locked:
            type: integer
            format: int64
            description: The kept keys that `replace` skipped because locks use them.
          locked_key: {type: string, description: One of the `locked` keys.}
          in_consul: {type: integer, format: int64, description: With `skip-consul`. The keys that are in Consul.}
          in_consul_key: {type: string, description: One of the keys that are in Consul.}
          was_shadowed: {type: integer, format: int64, description: With `skip-consul`. The old copies.}
          was_shadowed_key: {type: string, description: One of the old copies.}
          need: {$ref: '#/components/schemas/Need'}
          history_need:
            type: object
            description: With `need`, if the import would overwrite values. What that adds to history, as a body for /history-room.
            additionalProperties: {type: object}

    Need:
      type: object
      description: The bytes that some writes add to each replica of a slot, by the slot's number. They may be negative.
      additionalProperties:
        type: object
        properties: {memory: *integer, disk: *integer}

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
        folders: {type: array, items: *string, description: The full names of the subfolders that have a key.}
        next:
          type: string
          description: >-
            The `after` for the next page, at any gateway or node. It is a name that the token may read. The last page
            has none, and may be empty.
        filtered:
          type: boolean
          description: >-
            Keys may be hidden from the token. A hidden key between two pages marks the earlier page, so that a client
            can't find hidden names by varying `after`.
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
        ends_with_session: &endsWithSession {type: boolean, description: The end of `session` deletes the key.}
        dropped: {type: boolean, description: "Only with `mark-dropped`. The line has no value, and imports reject it."}
    Imported:
      type: object
      required: [success, stored, kept, expired]
      properties:
        success: *success
        warning:
          type: string
          description: Text values look like base64, and were stored without decoding.
        <<: *importCounts

    Changes:
      type: object
      description: The members other than `keys` go only with `recurse`.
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
              ttl:
                type: string
                description: >-
                  In place of `expires`, such as `30s`, and at least `10s`. With the `type` `text/vnd.ringkv.lease`, the
                  value expires up to two seconds early instead of late. A request without `batch` that only renews such
                  a lease keeps its version, and history leaves it out.
        up_to: *version
        versions: {type: array, maxItems: 1024, items: *version}
        keep: {type: array, maxItems: 1024, items: *string, description: Keys that stay whatever their version.}
        include_locked: {type: boolean, description: Also delete the keys that a session holds.}
    Applied:
      type: object
      description: It has no `version` if nothing had to be written, or with `batch`. A dry run of `recurse` has `now`.
      required: [success]
      properties:
        success: *success
        version: *version
        max_bytes: {type: integer, description: After a dry run. The gateway's -max-value or the limit of a batch.}
        kept: {type: array, items: *string, description: 'With `recurse`. The keys that were left alone, which may have no value.'}
        now: *version
        keys:
          type: array
          description: Only with `batch`. One result for each key, sorted by key.
          items:
            type: object
            required: [key, done]
            properties:
              key: *string
              done: {type: boolean, description: 'The key was written, or has passed its check.'}
              version: *version
              unknown: {type: boolean, description: 'The key is not done, but its write may take effect all the same.'}

    WatchReset:
      type: object
      description: Forget all keys. The rest of the batch is the whole folder.
      required: [reset]
      properties: {reset: *boolean}
    WatchDelete:
      type: object
      required: [delete]
      properties: {key: *string, key_base64: *base64, delete: *boolean}
    WatchSource:
      type: object
      description: With `paged`.
      required: [source]
      properties:
        source:
          type: object
          properties:
            copies:
              type: array
              description: The active mirrors that write to the folder. The batch has all that their checkpoints vouch for.
              items:
                type: object
                properties:
                  subfolder: {type: string, description: Relative to the folder. Without it any key may be a copy.}
                  time: {type: string, format: date-time}
                  partial: *boolean
    WatchEnd:
      type: object
      description: The end of a batch.
      required: [cursor, keys, time]
      properties:
        cursor: *string
        keys: {type: integer, description: The size of the client's copy.}
        time: {type: string, format: date-time, description: When the gateway began to read this batch.}
        filtered: {type: boolean, description: The token may not read some keys of the folder.}
        snapshot: {type: boolean, description: With `snapshot`. The copy is the folder as it was at one moment.}
        cluster: {type: string, description: With `snapshot`. The cluster's ID.}
    WatchPage:
      type: object
      description: With `paged`. The rest of the part has all keys of a range, in order.
      required: [page]
      properties:
        page: *boolean
        after: {type: string, format: byte, description: "The range begins behind this key, or else at the first one."}
        resent: {type: boolean, description: The page belongs to a range of `resend`.}
    WatchPartEnd:
      type: object
      description: With `paged`. The end of a part, and unless it is `partial`, of a batch.
      required: [cursor, cluster]
      additionalProperties: false
      properties:
        cursor: *string
        cluster: {type: string, description: The cluster's ID.}
        time: {type: string, format: date-time, description: The batch has all writes that were acknowledged before.}
        partial: *boolean
        up_to: {type: string, format: byte, description: "The last key of a page's range, unless that has no end."}
        filtered: {type: boolean, description: The token may not read some keys of the folder.}
        bookmark:
          type: string
          description: With `compare`. No catch-up has come since the digests of all ranges began, or since the request's bookmark.
        digest:
          type: object
          description: With `compare`. What a range of the copy has after this batch. GET /mirrors/ returns the same sum.
          required: [hash, bytes, expires_after]
          properties:
            after: {type: string, format: byte}
            up_to: {type: string, format: byte}
            hash: *string
            bytes: {type: integer, format: int64}
            expires_after: {type: integer, format: int64, description: Keys that expire up to this Unix time are left out.}

    LogEntry:
      type: object
      description: >-
        A `lock` has given the key a new holder, and an `unlock` has left it without one. Both have a value. A write
        that keeps the holder is a `put`. `session` is the holder after the write. `known` is the version in the value's
        ETag, if that differs from `version`.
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
        ends_with_session: *endsWithSession
        dropped: {type: boolean, description: The nodes have dropped the value. A read fails with `value_dropped`.}
        withheld: {type: boolean, description: "With `values`. The token may read only the key's current value."}
        by:
          type: object
          description: >-
            Who made the change. `client` is an address, and `accessor` and `description` are those of the client's
            token.
          properties: {client: *string, gateway: *string, accessor: *string, description: *string}
        reason: {type: string, description: "The text of the write's header `Ringkv-Reason`. It may have any character."}
        by_unavailable: {type: boolean, description: The nodes didn't answer who made the change. Ask again later.}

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
              in:
                type: string
                enum: [ringkv, consul, unknown]
                description: >-
                  The store is `unknown` after the loss of all nodes, or a restore of Consul to before `ringkv release`.
              turn: {type: integer, format: int64, description: It grows each time the folder changes its store.}
              since: *time
              consul_index: {type: integer, format: int64, description: Consul's index at the adoption.}
        move:
          type: object
          nullable: true
          description: A move that is under way, or whose gateway has died.
          properties: {id: *string, folder: *string, to: *string, step: *string, hold: *string}
        <<: &writtenInConsul
          written_in_consul:
            type: array
            nullable: true
            items: *string
            description: >-
              The first 100 keys that somebody wrote in Consul after their folder had moved to ringkv. After an adoption,
              those that were written directly in Consul during the move, and weren't copied.
          written_in_consul_count: *integer
          deleted_in_consul:
            type: array
            items: *string
            description: Up to 100 keys of adopted folders that a client has deleted directly in Consul, and that ringkv still has.
          deleted_in_consul_count: *integer
        written_in_ringkv: {type: string, description: A key that ringkv stores although its folder is still in Consul.}
        other_gateways:
          type: array
          nullable: true
          items: *string
          description: The gateways whose -from-consul is different or missing.
        consul_error: {type: string, description: Why `written_in_consul` and `other_gateways` may be incomplete.}
    FolderJobLine:
      type: object
      additionalProperties: true
      description: >-
        With `Accept: application/x-ndjson`, the response has a line with `progress` each second. The last line is the
        result, as for application/json, or an error, after which the gateway aborts the connection. A job that fails
        before its first line gets an error status. A gateway that shuts down ends with `not_ready`, whatever the job has
        done.
      properties:
        progress:
          type: object
          required: [phase, done]
          properties:
            phase:
              type: string
              description: >-
                `list`, `compare`, `copy`, `catch-up`, `cutover` (requests wait), `verify` (after an adoption), `cleanup`
                (after a release) or `delete`. `failed` precedes an error that has changed no owner. Phases may repeat, and later releases may add others.
            done: {type: integer, format: int64, description: The keys that the phase has gone through.}
            total: {type: integer, format: int64, description: About how many it has in all. Missing if that is unknown.}
    FolderMoved:
      type: object
      required: [already, keys, copies, deletes]
      properties:
        already: {type: boolean, description: The folder was in that store already. Nothing has moved.}
        keys: {type: integer, format: int64, description: The keys in the folder.}
        copies: {type: integer, format: int64, description: The writes in the new store.}
        deletes: {type: integer, format: int64, description: The deletions in the new store.}
        held_seconds: {type: number, description: How long requests for the folder may have waited.}
        estimated_wait_seconds: {type: number, description: In a plan. About how long requests will wait.}
        sampled_bytes: {type: integer, format: int64, description: In a plan that has read only a sample. Pass it to the move.}
        old_copies:
          type: integer
          format: int64
          description: With `already`. The keys that an earlier release has left on the nodes, and that this one deletes.
        old_copies_error:
          type: string
          description: After a release. Why the nodes may still have the folder's keys. Send the request again.
        unverified:
          type: string
          description: >-
            After an adoption. The error that has ended the search for direct writes in Consul. The folder has moved, but
            /folders and /folders/finish will report all keys that were written during the move.
        left_in_consul:
          type: integer
          format: int64
          description: In the plan of an adoption with `no-copy`. The keys that stay behind in Consul.
        unprotected:
          type: string
          description: >-
            In the plan of an adoption. The -trust settings whose clients need a token for the folder in Consul, but
            won't need one after the move.
        <<: *writtenInConsul
        replaced_in_ringkv:
          type: array
          items: *string
          description: >-
            Keys that were written in ringkv while Consul owned the folder, and that the adoption overwrites or deletes.
            Up to 100 that the token may read are named, and the count has all.
        replaced_in_ringkv_count: *integer
        ended_locks: &endedLocks
          type: array
          items: *string
          description: >-
            Up to 100 locks that have ended in Consul since the adoption, with a value that ringkv doesn't have. A holder
            may have written it directly in Consul.
        ended_locks_count: *integer
        revived_locks:
          type: array
          items: *string
          description: >-
            In a plan with `no-copy`. Locks that would come back, since the destination has old, locked copies.
        revived_locks_count: *integer
        held_locks:
          type: array
          items: *string
          description: >-
            In the plan of an adoption with `no-copy` and `include-locked`. Up to 100 locks that are held in Consul, and
            that a second session can then acquire in ringkv.
        held_locks_count: *integer
        separated_locks:
          type: array
          items: *string
          description: In a plan with `split`. Up to 100 locks that the move separates from the keys of their transactions.
        separated_locks_count: *integer
        replaced_in_consul:
          type: array
          items: *string
          description: In the plan of a release with `replace`. Up to 100 keys that lose a value which ringkv never had.
        replaced_in_consul_count: *integer
        unseen_holders:
          type: array
          items: *string
          description: >-
            In the plan of an adoption. Locks whose holders may still talk to Consul directly, since no gateway has seen
            their sessions.
        silent_gateways: {type: array, items: *string, description: The gateways that didn't report their sessions.}
        consul_replicate: &consulReplicate
          type: array
          items: *string
          description: >-
            In a plan, except that of a release. The datacenters in which consul-replicate has a status for keys of the
            folder. Deleting the old keys in Consul can erase its copy.
        old_keys:
          type: object
          description: >-
            After an adoption. The folders that you may now delete in Consul, and the gateway's agent. /folders/finish
            does that for you.
          properties: {consul_address: *string, folders: *strings}
        obstacles: {type: array, items: *string, description: Up to 100 reasons why the folder can't move.}
        obstacle_count: *integer
    FolderFinished:
      type: object
      required: [deletes, stays]
      properties:
        deletes: {type: integer, format: int64, description: The deletions in Consul.}
        stays:
          type: integer
          format: int64
          description: >-
            Consul's keys inside adopted folders that no adoption has copied. The keys that Consul still owns are spared
            too, but not counted.
        <<: *writtenInConsul
        ended_locks: *endedLocks
        ended_locks_count: *integer
        written_index: {type: integer, format: int64, description: The plan has all such keys up to this ModifyIndex.}
        outdated:
          type: array
          items: *string
          description: Up to 100 of the deleted keys of which ringkv has another value, or none.
        outdated_count: *integer
        held_locks:
          type: array
          items: *string
          description: >-
            Up to 100 of the old copies that a session still holds in Consul. Once they are deleted, a standby that still
            uses Consul acquires them at once.
        held_locks_count: *integer
        consul_replicate: *consulReplicate

    Access:
      type: object
      nullable: true
      description: The state of authentication. A node's /status has it too.
      properties:
        'on': {type: boolean, description: Authentication is enabled.}
        warning: {type: string, description: An unsafe configuration or an outage of Consul. The log has it too.}
        trusts_all:
          type: boolean
          description: Only with -nodes. -trust is `any`, or has a range such as 0.0.0.0/0.
        open_to_proxies:
          type: boolean
          description: Consul has ACLs, -trust includes a loopback address, and -trust-loopback wasn't given.
        key_by_key:
          type: string
          description: Why Consul has been asked about each key of some token in the last ten minutes.

    Cluster:
      type: object
      required: [state, summary, nodes, todo]
      properties:
        state:
          type: string
          enum: [well, short, down]
          description: >-
            With `short`, keys lack copies, a replica doesn't serve, or a lock has two holders. With `down`, some keys
            can't be served, or can only be read.
        summary: *string
        copies: {type: integer, description: The fewest copies that any key has.}
        replicas: *integer
        may_fail: {type: integer, description: How many more nodes can fail without an outage.}
        nodes: {type: array, items: {$ref: '#/components/schemas/Node'}}
        move: {$ref: '#/components/schemas/Rebalance'}
        move_left_seconds: *number
        todo: {type: array, items: {type: object, properties: {trouble: *string, do: *string}}}
        limits: *limits
        unavailable_slots: {type: integer, format: int64, description: The slots whose keys can't be written.}
        awaited:
          type: array
          nullable: true
          items: *string
          description: The nodes without whose data a rebalance can't end.
        awaited_room:
          type: array
          nullable: true
          items: *string
          description: The nodes with a full disk that have yet to complete a rebalance.
        full_disks: {type: array, nullable: true, items: *string, description: The nodes with a full disk.}
        room_lacking_bytes:
          type: integer
          format: int64
          description: What the other nodes lack to replace the nodes that are down, or else the largest node.
        deletions:
          type: array
          description: Up to ten recursive deletes whose tombstones some nodes are still writing, the oldest first.
          items:
            type: object
            required: [prefix, progress]
            properties:
              prefix: {type: string, nullable: true, description: Null if the token may not read it.}
              progress: {type: number, description: 'The share that the slowest node has written, from 0 to 1.'}
        split_locks: {type: integer, description: Locks of adopted folders that have another holder in Consul.}
        backup:
          type: object
          nullable: true
          description: The last backup. With `in_consul`, it lacks keys that are in Consul.
          properties: {time: *time, name: *string, keys: *integer, in_consul: *boolean}
        backup_unknown: {type: boolean, description: The description of the last backup can't be read.}
        gateways:
          type: object
          nullable: true
          description: The gateways that Consul lists. `listed` has up to 20, first those that are down.
          properties:
            up: *integer
            down: *integer
            listed: {type: array, items: {type: object, properties: {id: *string, address: *string, state: *string}}}
        cluster: {type: string, description: The cluster's ID.}
        foreign_nodes:
          description: The running nodes that belong to other clusters.
          type: array
          nullable: true
          items: {type: object, properties: {id: *string, address: *string, cluster: *string}}
        wrong_clocks:
          description: The programs whose clock is off by more than -max-clock-skew.
          type: array
          nullable: true
          items: {type: object, properties: {program: *string, ahead_seconds: *number, witness: *string}}
        slow:
          description: The nodes, gateways and Consul that stay slow. They don't change `state`.
          type: array
          nullable: true
          items:
            type: object
            properties:
              kind: {type: string, description: "node, gateway or consul."}
              name: *string
              cause: {type: string, description: "The likely cause: disk, cpu, network, restarts or unknown."}
              seconds: {type: number, description: "How long a commit of a slow disk takes, or a read in a slow Consul."}
              seen_by: {type: array, items: *string, description: The nodes and gateways that have found this.}
        open:
          description: >-
            The settings that let clients without a token into the cluster. It is empty if all nodes and gateways have
            -trust any. `todo` has the remedies.
          type: array
          nullable: true
          items:
            type: object
            properties:
              cause:
                type: string
                description: >-
                  no_trust, acls_disabled, anonymous_write, anonymous_read, trusts_all, trusts_networks or
                  default_token. A client that isn't trusted and has no valid token gets one entry `hidden` in place of the
                  last four.
              programs: {type: array, items: *string, description: 'Such as "node n4". Empty if the setting is Consul''s.'}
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
        memory_free_bytes: *integer
        memory_size_bytes: *integer
        move_rate: *integer
        damaged: *integer
        unrepaired: *integer
        history_copying: *boolean
        slots_owned: *integer
        slots_unsettled: *integer
        tombstones: *integer
        failure: *string
        unusable: {type: string, description: "Why other nodes or gateways can't use a node since its start, and what to do."}
        waits_to_stop: {type: string, description: Why a node that was told to stop still serves.}
        leaving:
          type: object
          properties: {detail: {type: string, description: What the node waits for before it can stop.}}
    Rollout:
      type: object
      required: [id, folder, service, machines, waves, reached, held, passed, began]
      properties:
        id: *string
        folder: *string
        service: *string
        machines: {type: integer}
        waves: *waves
        reached: *reached
        held: *held
        passed: *passed
        began: *time
        silent:
          type: array
          items: {type: integer}
          description: >-
            After a PUT, the positions of the machines with a client that hasn't read since the rollout began, reached
            them, or ended their hold.
        owed:
          type: object
          additionalProperties: {type: integer}
          description: For silent machines, the position of a key to be read, among the sorted keys of the plan.
        read:
          type: array
          items: {type: string, format: byte}
          description: After a PUT, a bitmap for each machine of the planned keys that it has read, lowest bit first.
        keys: {type: array, items: *string, description: 'In a list, the planned keys that the token may read.'}
        reached_machines:
          type: array
          items: *string
          description: >-
            In a list with `?machines`, the machines that have the change, in the order in which they got it. With ACLs,
            it has only those that Consul's catalog lists for the token, which takes `service:read` and `node:read`.
        earlier:
          type: array
          description: After a dry run, the last rollouts of this folder to this service that haven't passed.
          items:
            type: object
            properties:
              reached: *warnings
              repeated: {type: boolean, description: One of the two plans has all changes of the other.}
              time: *time
    EndedRollout:
      type: object
      required: [id, folder, service, machines, reached, key_count, began, begun_by, outcome]
      properties:
        id: *string
        folder: *string
        service: *string
        machines: {type: integer}
        reached: *reached
        keys: {type: array, items: *string, description: Those of the first 20 planned keys that the token may read.}
        key_count: {type: integer}
        began: *time
        begun_by: &actor
          type: object
          description: Names nobody unless the token may read one of the rollout's first keys.
          properties: {client: *string, accessor: *string, description: *string, reason: *string}
        outcome:
          type: string
          enum: [passed, rolled_back, aborted, lapsed]
          description: Its own driver has ended a rollout that is `rolled_back`. One that has `lapsed` has no `ended`.
        ended: *time
        aborted_by: *actor
    Checkpoint:
      type: object
      required: [format, folder, source_cluster, source_folder, partial, promoted, keys, digest]
      properties:
        format: {type: integer, description: This release writes 1.}
        folder: {type: string, description: It is empty in a mirror of all keys.}
        source_cluster: {type: string}
        source_folder: {type: string}
        exclude: {type: array, items: {type: string}, description: Prefixes that are relative to the folder.}
        exclude_filtered: {type: boolean, description: "`exclude` leaves out prefixes that the token may not read."}
        time:
          type: string
          format: date-time
          description: The copy has all writes that the source acknowledged before. It is missing during the first copy.
        partial: {type: boolean, description: Only a part of a large change has arrived.}
        undo: {$ref: '#/components/schemas/Version'}
        promoted: {type: boolean}
        cursor: {type: string, description: The position in the source's stream. Left out if it names a key whose copy the token may not read.}
        keys: {type: integer, description: How many copied keys have no expiry time.}
        digest: {type: string, description: The decimal sum of the hashes of those keys. It is 0 unless the token may write the folder.}
        verified: {$ref: '#/components/schemas/Version'}
        young_keys: {type: integer, description: In the middle of a deletion. The keys that are too new for -max-delete.}
        recent_keys: {type: integer, description: The highest number of those keys in the minute before this step.}
        deletion_refused: {type: boolean, description: The mirror has stopped at a mass deletion.}
        refused_max_delete: {type: integer, description: The -max-delete with which it has stopped.}
        equal: {type: string, format: date-time, description: When a comparison has last found the copy equal to the source.}
        compared_up_to: {type: string, format: byte, description: The source's key up to which the present one has done so. Only for a token that may read its copy.}
        bookmark: {type: string, description: A `bookmark` of the source's stream before which the copy has every write.}
        repaired: {type: integer, description: How many keys have differed in comparisons and were repaired.}
        no_session_keys: {type: boolean, description: The copy lacks all keys that end with their session.}
        chain:
          type: object
          description: The source is itself a copy, and `time` is no later than that of its checkpoint.
          properties:
            read: {type: string, format: date-time, description: When the source was last read.}
            partial: {type: boolean, description: The source had only a part of a large change.}
        version: {$ref: '#/components/schemas/Version'}
    Rebalance:
      type: object
      nullable: true
      properties:
        from: *integer
        to: *integer
        why: *string
        slots: {type: integer, format: int64, description: The number of replicas to move.}
        settled: {type: integer, format: int64, description: The number of replicas that have moved.}
        progress: *number
        waiting: {type: array, nullable: true, items: *string, description: The nodes that still lack replicas.}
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
        client_requests_per_second: {type: number, description: The rate of the busiest client.}
