scope: pg
name: db{{.Task.Slot}}

restapi:
  listen: 0.0.0.0:8008
  connect_address: db{{.Task.Slot}}:8008
  certfile: &crt /run/identity/tls.crt
  keyfile: &key /run/identity/tls.key
  cafile: &ca /run/identity/ca.crt
  verify_client: optional # a request that changes something needs a certificate

ctl: {certfile: *crt, keyfile: *key, cacert: *ca}

etcd3:
  hosts: [etcd1:2379, etcd2:2379, etcd3:2379]
  protocol: https
  cert: *crt
  key: *key
  cacert: *ca

# Patroni reads this section only when it creates the database. Later, use "patronictl edit-config".
bootstrap:
  initdb: [data-checksums, encoding: UTF8, locale: C.UTF-8]
  dcs:
    ttl: 20 # the lock of a lost primary expires after this time; 20 is the minimum
    loop_wait: 2
    retry_timeout: 8
    # A commit succeeds only when a second member has it.
    synchronous_mode: true
    synchronous_mode_strict: true
    postgresql:
      use_pg_rewind: true
      parameters:
        wal_keep_size: 256MB
        # A standby's first attempt to follow a new primary fails, and commits wait for the next one. The default is 5 s.
        wal_retrieve_retry_interval: 1s

postgresql:
  listen: 0.0.0.0:5432
  connect_address: db{{.Task.Slot}}:5432
  data_dir: /data/pg
  bin_dir: /usr/lib/postgresql/17/bin
  pgpass: /tmp/pgpass
  use_unix_socket: true
  use_unix_socket_repl: true
  basebackup: {checkpoint: fast}
  authentication:
    superuser: {username: postgres, sslmode: verify-full, sslcert: *crt, sslkey: *key, sslrootcert: *ca}
    replication: {username: replicator, sslmode: verify-full, sslcert: *crt, sslkey: *key, sslrootcert: *ca}
  parameters:
    unix_socket_directories: /tmp
    ssl: "on"
    ssl_cert_file: *crt
    ssl_key_file: *key
    ssl_ca_file: *ca
    # End the sessions of a dead host after 20 s, which frees their locks.
    tcp_keepalives_idle: 10
    tcp_keepalives_interval: 2
    tcp_keepalives_count: 5
  pg_hba:
    - local all all trust
    - local replication all trust
    # Only the members can be the superuser or replicate. Any other role belongs to the service with the same name.
    - hostssl replication replicator all cert map=members
    - hostssl all postgres,replicator all cert map=members
    - hostssl all all all cert
  pg_ident:
    - members pg_db postgres
    - members pg_db replicator
