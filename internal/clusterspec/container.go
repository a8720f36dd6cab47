package clusterspec

// HostGateway can replace the address in an entry for /etc/hosts. The node then writes an address at which the container
// reaches its host.
const HostGateway = "host-gateway"

// BackupImage is the image that each node makes from its own programs. Package backupspec describes it.
const BackupImage = "skep.invalid/backup:latest"

// NoEntrypoint returns the command of a container that removes the entrypoint of its image, as in Docker: one empty word.
func NoEntrypoint() []string { return []string{""} }

// IsNoEntrypoint reports whether a command or the entrypoint of an image is [NoEntrypoint].
func IsNoEntrypoint(command []string) bool { return len(command) == 1 && command[0] == "" }
