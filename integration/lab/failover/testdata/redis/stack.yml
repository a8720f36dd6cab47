# Redis with Sentinel. Both write the current roles into their configuration files, so these are in the volumes.
x-member: &member
  image: redis:7
  volumes: ["data:/data"]
  configs: [{source: member, target: /member.sh}]
  deploy: {replicas: 3, placement: {max_replicas_per_node: 1}}
  x-skep: {health-action: withdraw, min-available: 2}

x-times: &times {interval: 2s, timeout: 5s, start_interval: 1s, start_period: 10m}

services:
  redis:
    <<: *member
    hostname: "redis{{.Task.Slot}}"
    command: [sh, /member.sh, redis]
    healthcheck:
      <<: *times
      test: redis-cli info replication | grep -E 'role:master|master_link_status:up'
  sentinel:
    <<: *member
    hostname: "sentinel{{.Task.Slot}}"
    command: [sh, /member.sh, sentinel, --sentinel]
    depends_on: {redis: {condition: service_healthy}}
    healthcheck:
      <<: *times
      test: redis-cli sentinel ckquorum cache | grep ^OK

volumes:
  data: {name: "{{.Service.Name}}-{{.Task.Slot}}", driver_opts: {pin: "true"}}

configs:
  member: {file: ./member.sh}
