package daemon

import (
	"context"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/agent/userns"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/spec"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/firstgc"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/node"
	"github.com/skep-project/skep/node/metrics"
)

// run runs the daemon until its context ends. It logs to standard error. The environment
// variables are for packagers, not for operators.
func run(c *cli.Context, s *iostreams.Streams) error {
	if err := protectMemory(); err != nil {
		return err
	}
	log, level, err := newLog(s.Err, c.String("log-level"), c.String("log-format"), s.Getenv("JOURNAL_STREAM"))
	if err != nil {
		return err
	}
	if c.Args().Present() {
		return iostreams.UsageError("daemon: %s", phrase.UnexpectedArgument(c.Args().First()))
	}
	if above := c.Int("image-cleanup-above"); above < 0 || above > 99 {
		return iostreams.UsageError("image-cleanup-above %d: want a percentage from 0 to 99", above)
	}
	saveUnlockKey := strings.TrimSpace(c.String("unlock-save-command"))
	if saveUnlockKey != "" && strings.TrimSpace(c.String("unlock-command")) == "" {
		return iostreams.UsageError("--unlock-save-command requires --unlock-command, which reads the saved key")
	}
	devices, generic, err := offers(c)
	if err != nil {
		return err
	}
	ids, err := userns.ParsePool(c.String("userns-ids"))
	if err != nil {
		return iostreams.UsageError("--userns-ids %v", err)
	}
	address, err := metricsAddress(c.String("metrics-addr"), c.Bool("metrics-allow-remote"))
	if err != nil {
		return err
	}
	helpers, err := credentialHelpers(c.StringSlice("registry-helper"))
	if err != nil {
		return err
	}
	sockets, err := dockerSockets(c.StringSlice("docker-socket"))
	if err != nil {
		return err
	}
	fips, module, err := fipsMode()
	switch {
	case err != nil:
		return err
	case c.Bool("fips") && !fips:
		return startInFIPS()
	}
	inherited := ownUmask.set() // after startInFIPS, because the new process needs the inherited one too
	warnMissingHelpers(log, helpers)
	firstgc.End()
	tuneGC(s.Getenv)
	ctx, stop := context.WithCancel(context.WithoutCancel(c.Context))
	defer stop()
	toggleDebug(ctx, log, level)
	return node.Run(c.Context, node.Config{
		StateDir: c.String("state-dir"), RunDir: c.String("run-dir"),
		Hostname: c.String("hostname"), Advertise: c.String("advertise-addr"), Containerd: c.String("containerd"),
		HostsDir: s.Getenv("SKEP_HOSTS_DIR"), CgroupParent: s.Getenv("SKEP_CGROUP_PARENT"), LogDir: s.Getenv("SKEP_LOG_DIR"),
		ImageCleanupAbove: c.Int("image-cleanup-above"), Devices: devices, UsernsIDs: ids, GenericResources: generic,
		CredentialHelpers: helpers, CredentialHelperEnv: helperEnv(os.Environ()),
		BootIDFile: s.Getenv("SKEP_BOOT_ID_FILE"), TunnelOnly: s.Getenv("SKEP_TUNNEL_ONLY") == "1", HostDown: hostShutdown(ctx), Metrics: address, Log: log,
		UnlockCommand: inherited.forCommand(c.String("unlock-command")), UnlockSaveCommand: inherited.forCommand(saveUnlockKey), UnlockEnv: unlockEnv(s.Getenv),
		BackupCommand: inherited.forCommand(strings.TrimSpace(c.String("backup-command"))), BackupEnv: append(unlockEnv(s.Getenv), helperEnv(os.Environ())...),
		DockerSockets: sockets, DockerAPI: dockerAPI(log), FIPS: fips, FIPSModule: module,
	}, func() { log.Info("daemon is ready", "run_dir", c.String("run-dir")) })
}

// offers returns the devices and the generic resources that this host offers to containers.
func offers(c *cli.Context) (devices []string, generic map[string]int64, err error) {
	for _, text := range c.StringSlice("offer-device") {
		pattern := strings.TrimSpace(text)
		if err := containerspec.ValidateDevicePattern(pattern); err != nil {
			return nil, nil, iostreams.UsageError("--offer-device %v", err)
		}
		devices = append(devices, pattern)
	}
	generic = map[string]int64{}
	for _, text := range c.StringSlice("node-generic-resource") {
		kind, n, err := spec.ParseGenericResource(text)
		if err != nil {
			return nil, nil, iostreams.UsageError("--node-generic-resource %v", err)
		}
		generic[kind] = n
	}
	if len(generic) > containerspec.MaxGenericResources {
		return nil, nil, iostreams.UsageError("--node-generic-resource: %d kinds, at most %d", len(generic), containerspec.MaxGenericResources)
	}
	return devices, generic, nil
}

// unlockEnv returns the environment of an unlock command: PATH and the directory of
// systemd's credentials. It receives no other variable of the daemon.
func unlockEnv(getenv func(string) string) []string {
	env := []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	for _, name := range []string{"CREDENTIALS_DIRECTORY"} {
		if v := getenv(name); v != "" {
			env = append(env, name+"="+v)
		}
	}
	return env
}

// metricsAddress parses the listen address for metrics. Every client that reaches the
// address can read them, so it must be local unless remote is set.
func metricsAddress(text string, remote bool) (metrics.Address, error) {
	a, err := metrics.ParseAddress(text)
	switch {
	case err != nil:
		return a, iostreams.UsageError("metrics-addr %v", err)
	case a.IsZero() && remote:
		return a, iostreams.UsageError("--metrics-allow-remote requires --metrics-addr")
	case !a.IsZero() && !a.Local() && !remote:
		return a, iostreams.UsageError("metrics-addr %s: other hosts can reach it without password or TLS; use 127.0.0.1, or add --metrics-allow-remote", a)
	}
	return a, nil
}

// hostShutdown returns a channel that is closed on SIGPWR. The unit's ExecStop sends that
// signal if the whole host shuts down.
func hostShutdown(ctx context.Context) <-chan struct{} {
	down, power := make(chan struct{}), make(chan os.Signal, 1)
	signal.Notify(power, syscall.SIGPWR)
	go func() { // ends with ctx, which is cancelled when run returns
		defer signal.Stop(power)
		select {
		case <-power:
			close(down)
		case <-ctx.Done():
		}
	}()
	return down
}
