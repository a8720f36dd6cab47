// Package daemon implements "ctl daemon", the process on each host.
//
// It owns the daemon's flags and passes them to package node, which runs the node.
package daemon

import (
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/agent/userns"
	"github.com/skep-project/skep/cli/iostreams"
)

// Command returns the command.
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "daemon",
		Usage: "run the daemon of this host",
		Description: "The daemon runs the agent, which runs the containers of this host, and the manager if this node is one. " +
			"SIGTERM or SIGINT stops the daemon. Its containers keep running, and the next daemon takes them over.\n" +
			"SIGPWR means that the whole host shuts down: the daemon stops each container with its stop signal and grace period, and the swarm replaces each stopped task on another node.",
		Flags:  Flags(),
		Action: func(c *cli.Context) error { return run(c, s) },
	}
}

// Flags returns the daemon's flags.
func Flags() []cli.Flag {
	return append([]cli.Flag{
		&cli.StringFlag{Name: "state-dir", Value: "/var/lib/skep", Usage: "store the persistent state in `DIR`"},
		&cli.StringFlag{Name: "run-dir", Value: "/run/skep", Usage: "create the socket for ctl in `DIR`"},
		&cli.StringFlag{Name: "hostname", Usage: "call this node `NAME` (default: the host name)"},
		&cli.StringFlag{Name: "advertise-addr", Usage: "advertise `ADDRESS` to the other nodes: IP[:PORT] or an interface (default: as set at init or join)"},
		&cli.StringFlag{Name: "containerd", Usage: "use the containerd at `ADDRESS` (default: the daemon starts its own)"},
		&cli.IntFlag{Name: "image-cleanup-above", Value: 85, Usage: "remove images that no task needs when more than `PERCENT` of the disk is used (0: never)"},
		&cli.StringSliceFlag{Name: "registry-helper", KeepSpace: true, Usage: "pull images from a registry with the login that a credential helper prints: `REGISTRY=HELPER`, for example registry.example.com=ecr-login"},
		&cli.StringSliceFlag{Name: "offer-device", KeepSpace: true, Usage: "offer the devices that match `PATTERN` to containers: a path such as /dev/ttyUSB*, a directory of devices, or CDI devices such as nvidia.com/gpu=*"},
		&cli.StringSliceFlag{Name: "node-generic-resource", KeepSpace: true, Usage: "offer `KIND=NUMBER` of a resource that you define, such as gpu=2, for the reservations of services"},
		&cli.StringFlag{Name: "userns-ids", Value: userns.DefaultPool.String(), Usage: "give containers with user namespaces the user and group ids `FIRST-LAST`, 100000 to each; no user of the host may have one of them"},
		&cli.StringFlag{Name: "unlock-command", Usage: "unlock a locked manager with the key that the shell `COMMAND` prints, for example with systemd-creds (default: wait for \"ctl swarm unlock\")"},
		&cli.StringFlag{Name: "unlock-save-command", Usage: "on a manager, pass each new unlock key to the shell `COMMAND` on standard input, which stores the key where --unlock-command finds it"},
		&cli.StringFlag{Name: "backup-command", Usage: "on a manager, store each scheduled backup with the shell `COMMAND`, which reads the encrypted file from standard input and finds a name for it in $SKEP_BACKUP_NAME"},
		&cli.BoolFlag{Name: "fips", Usage: "run in FIPS 140-3 mode, which a swarm may require (ctl swarm init --fips)"},
		&cli.StringFlag{Name: "metrics-addr", Usage: "serve metrics and health without authentication on `ADDRESS`: IP:PORT or unix:PATH, for example 127.0.0.1:9323 (default: off)"},
		&cli.StringSliceFlag{Name: "docker-socket", Usage: "serve Docker's API at a socket, for example for containers that mount it: `PATH,role=ROLE`; everything that can open the socket has the role discovery, viewer, operator or admin; add ,volumes=node for only the volumes of this node, and ,containers=swarm for the containers of all nodes"},
		&cli.BoolFlag{Name: "metrics-allow-remote", Usage: "allow a --metrics-addr that other hosts can reach, without a password or TLS"},
	}, logFlags()...)
}

// logFlags returns the flags for newLog.
func logFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "log-level", Value: "info", Usage: "debug, info, warn or error"},
		&cli.StringFlag{Name: "log-format", Value: "text", Usage: "text or json"},
	}
}
