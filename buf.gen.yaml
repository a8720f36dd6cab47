version: v2
# By default, buf starts a plugin for each directory at once, and "go tool" then compiles it several times.
plugins:
  - local: ["go", "tool", "protoc-gen-go"]
    out: proto
    strategy: all
    opt: paths=source_relative
  - local: ["go", "tool", "protoc-gen-go-grpc"]
    out: proto
    strategy: all
    opt: [paths=source_relative, require_unimplemented_servers=true]
