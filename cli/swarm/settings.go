package swarm

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/containerspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A setting is one field of the cluster's spec. Init and update have the same flag for
// it.
type setting struct {
	name, usage string
	// fallback is the default at init.
	fallback string
	// set parses the flag's value into the spec.
	set func(spec *modelv1.ClusterSpec, text string) error
}

// settings are applied in this order. The lease follows the heartbeat interval, which
// otherwise determines it.
var settings = []setting{
	{"cert-expiry", "let workers' certificates expire after `TIME`, at least 10m", "2160h, which is 90 days", func(s *modelv1.ClusterSpec, text string) (err error) {
		s.CertExpiry, err = duration(text, ca.MinExpiry, 0)
		return err
	}},
	{"manager-cert-expiry", "let managers' certificates expire after `TIME`, at least 10m", "168h, which is 7 days", func(s *modelv1.ClusterSpec, text string) (err error) {
		s.ManagerCertExpiry, err = duration(text, ca.MinExpiry, 0)
		return err
	}},
	{"expired-renewal", "auto, approve or never: whether a node may renew an expired certificate; approve requires \"ctl node accept\"", "auto", func(s *modelv1.ClusterSpec, text string) error {
		mode, ok := modelv1.ExpiredRenewal_value["EXPIRED_RENEWAL_"+strings.ToUpper(text)]
		s.ExpiredRenewal = modelv1.ExpiredRenewal(mode)
		return want(ok && mode != 0, "auto, approve or never")
	}},
	{"expired-grace", "let a node renew its certificate until `TIME` after the expiry", "720h, which is 30 days", func(s *modelv1.ClusterSpec, text string) (err error) {
		s.ExpiredGrace, err = duration(text, time.Minute, 0)
		return err
	}},
	{"dispatcher-heartbeat", "let each node send a heartbeat every `TIME`; also sets --lease to five times this value", "2s", func(s *modelv1.ClusterSpec, text string) (err error) {
		s.HeartbeatPeriod, err = duration(text, clusterspec.MinHeartbeat, time.Hour)
		s.Lease = clusterspec.LeaseHeartbeats * s.HeartbeatPeriod
		return err
	}},
	{"lease", "treat a node as down after `TIME` without a heartbeat", "10s", func(s *modelv1.ClusterSpec, text string) (err error) {
		s.Lease, err = duration(text, clusterspec.MinLease*clusterspec.MinHeartbeat, 0)
		return err
	}},
	{"exclusive-grace", "let the containers of exclusive services end within `TIME` after the lease of their node, before they are killed", "5s", func(s *modelv1.ClusterSpec, text string) (err error) {
		s.ExclusiveGrace, err = duration(text, clusterspec.MinExclusiveGrace, clusterspec.MaxExclusiveGrace)
		return err
	}},
	{"drain-deadline", "let tasks wait for their successors for at most `TIME` after a drain by docker or another client that returns at once (never: without a limit)", "0, so they stop at once",
		func(s *modelv1.ClusterSpec, text string) error {
			d, err := clusterspec.ParseDrainDeadline(text)
			s.DrainDeadline = int64(d)
			return err
		}},
	{"mass-failure-guard", "on or off: wait one more lease before replacing tasks when most nodes are lost at once", "on", func(s *modelv1.ClusterSpec, text string) error {
		s.MassExpiryGuardOff = text == "off"
		return want(text == "on" || text == "off", "on or off")
	}},
	{"balance", "auto or off: move running tasks to nodes where they have a better place, one after the other; \"ctl service balance\" does so once", "off", func(s *modelv1.ClusterSpec, text string) error {
		text = strings.ToLower(strings.TrimSpace(text))
		s.AutoBalance = text == "auto"
		return want(text == "auto" || text == "off", "auto or off")
	}},
	{"spare-images", "on or off: let a second node keep the image of each service that runs on only one node, so that a failover does not need the registry", "on",
		func(s *modelv1.ClusterSpec, text string) error {
			s.SpareImages = new(text == "on")
			return want(text == "on" || text == "off", "on or off")
		}},
	{"dead-manager-removal", "demote a manager that is unreachable for `TIME`, if at least three managers remain (off: never)", "off",
		func(s *modelv1.ClusterSpec, text string) (err error) {
			if text == "off" {
				text = "0s"
			}
			if s.DeadManagerRemoval, err = duration(text, 0, 0); err != nil {
				return err
			}
			return want(s.DeadManagerRemoval == 0 || s.DeadManagerRemoval >= int64(clusterspec.MinDeadManagerRemoval), "at least "+clusterspec.MinDeadManagerRemoval.String()+", or off")
		}},
	{"witness", "manual or auto: with auto, the leader chooses a worker that votes while the number of managers is even, and replaces it if it is unreachable for 10 minutes", "manual",
		func(s *modelv1.ClusterSpec, text string) error {
			mode, ok := modelv1.WitnessMode_value["WITNESS_MODE_"+strings.ToUpper(text)]
			s.Witness = modelv1.WitnessMode(mode)
			return want(ok && mode != 0, "manual or auto")
		}},
	{"token-rotation", "rotate the default join tokens every `TIME`; the previous ones stay valid for one hour (off: never)", "24h",
		func(s *modelv1.ClusterSpec, text string) (err error) {
			if text == "off" {
				text = "0s"
			}
			if s.TokenRotation, err = duration(text, 0, 0); err != nil {
				return err
			}
			s.TokenRotation = cmp.Or(s.TokenRotation, int64(clusterspec.NoTokenRotation))
			return want(s.TokenRotation >= int64(clusterspec.MinTokenRotation), "at least "+clusterspec.MinTokenRotation.String()+", or off")
		}},
	{"root-rotation", "rotate the root CA `TIME` after the last rotation, at least 24h; the rotation waits for absent nodes (off: never)", "off",
		func(s *modelv1.ClusterSpec, text string) (err error) {
			if s.RootRotation = 0; text != "off" && text != "0" {
				s.RootRotation, err = duration(text, clusterspec.MinRootRotation, clusterspec.MaxRootRotation)
			}
			return want(err == nil, fmt.Sprintf("off, or %.0fh to %.0fh", clusterspec.MinRootRotation.Hours(), clusterspec.MaxRootRotation.Hours()))
		}},
	{"default-join-tokens", "on or off: keep the default join tokens, which any number of nodes can use until they are rotated", "on", func(s *modelv1.ClusterSpec, text string) error {
		s.NoStandingTokens = text == "off"
		return want(text == "on" || text == "off", "on or off")
	}},
	{"data-path-encryption", "on or off: encrypt the packets of networks between hosts with WireGuard; with off, anyone on the path between the hosts can read and change them", "on", setEncryption},
	{"data-path-port", "send the packets of networks between hosts to the UDP port `NUMBER`, from 1024 to 49151 (0: the default)", "51820, or 4789 without encryption", setDataPathPort},
	{"data-path-mtu", "limit the packets of networks between hosts to `BYTES`, at least 1280, if the path between them loses larger ones (0: the MTU of the hosts)", "0", setDataPathMTU},
	{"default-network", "isolated or host: the network of new services without --network; isolated reaches the outside, but no other container", "isolated", setDefaultNetwork},
	{"container-defaults", "give new services this `VERSION` of the defaults of containers: from 2 on, programs such as sudo gain privileges, as in Docker; with 3, the latest, a helper process starts the commands of health checks", "latest", setContainerDefaults},
	{"default-userns", "give new services the user namespace `MODE`, host or private; with private, the root of a container is an unprivileged user on its node", "host", func(s *modelv1.ClusterSpec, text string) error {
		s.DefaultUserns = containerspec.UsernsModes[text]
		return want(s.GetDefaultUserns() != modelv1.Userns_USERNS_UNSPECIFIED, "host or private")
	}},
	{"trust-domain", "give services with --identity the SPIFFE ID spiffe://`DOMAIN`/service/NAME; it cannot change while a service has one", "CLUSTERID.skep", setTrustDomain},
	{"service-cert-expiry", "let the certificates of services expire after `TIME`, at least 1m", "1h", setServiceCertExpiry},
	{"service-cert-reserve", "let nodes keep a fallback certificate for each task, valid for `TIME`, for a time without managers (off: none)", "24h", setServiceCertReserve},
	{"token-issuer", "name `URL` as the issuer in the tokens of services", "https://DOMAIN", setTokenIssuer},
	{"task-history-limit", "keep `NUMBER` tasks for each slot (negative: all)", "5", func(s *modelv1.ClusterSpec, text string) (err error) {
		s.TaskHistory, err = strconv.ParseInt(text, 10, 32)
		return want(err == nil && s.GetTaskHistory() != 0, "a whole number from 1 up, or a negative one for all")
	}},
	{"snapshot-interval", "take a Raft snapshot every `NUMBER` log entries", "10000", func(s *modelv1.ClusterSpec, text string) (err error) {
		s.SnapshotInterval, err = strconv.ParseUint(text, 10, 32)
		return want(err == nil && s.GetSnapshotInterval() > 0, "a whole number from 1 up")
	}},
	{"max-snapshots", "keep `NUMBER` older Raft snapshots", "0", func(s *modelv1.ClusterSpec, text string) (err error) {
		s.OldSnapshots, err = strconv.ParseUint(text, 10, 16)
		return want(err == nil, "a whole number from 0 up")
	}},
}

// setContainerDefaults parses --container-defaults.
func setContainerDefaults(s *modelv1.ClusterSpec, text string) error {
	if text == "latest" {
		s.ContainerDefaults = clusterspec.LatestDefaults
		return nil
	}
	n, err := strconv.ParseUint(text, 10, 32)
	s.ContainerDefaults = uint32(n)
	return want(err == nil && n >= 1 && s.GetContainerDefaults() <= clusterspec.LatestDefaults, fmt.Sprintf("1 to %d, or latest", clusterspec.LatestDefaults))
}

// duration parses a duration of at least low. high is the maximum, or 0 for none.
func duration(text string, low, high time.Duration) (int64, error) {
	d, err := time.ParseDuration(text)
	switch {
	case err != nil || d < 0:
		return 0, want(false, `a duration such as "90s" or "24h"`)
	case high > 0:
		return int64(d), want(d >= low && d <= high, fmt.Sprintf("%v to %v", low, high))
	}
	return int64(d), want(d >= low, fmt.Sprintf("at least %v", low))
}

// want returns nil if ok is true. Otherwise it returns an error that describes the
// expected value.
func want(ok bool, what string) error {
	if ok {
		return nil
	}
	return fmt.Errorf("want %s", what)
}

// settingFlags returns the flags of the settings. An update has no defaults, because it
// changes only the given settings.
func settingFlags(defaults bool) []cli.Flag {
	var flags []cli.Flag
	for _, s := range settings {
		f := &cli.StringFlag{Name: s.name, Usage: s.usage}
		if defaults {
			f.DefaultText = s.fallback
		}
		flags = append(flags, f)
	}
	flags = append(flags, &cli.BoolFlag{Name: "autolock", Usage: "require the unlock key each time a manager starts"})
	return append(flags, poolFlags(defaults)...)
}

// set parses the given settings into spec and reports whether there are any.
func set(c *cli.Context, spec *modelv1.ClusterSpec) (given bool, err error) {
	for _, s := range settings {
		if !c.IsSet(s.name) {
			continue
		}
		given = true
		if err := s.set(spec, c.String(s.name)); err != nil {
			return given, iostreams.UsageError("--%s %q: %v", s.name, c.String(s.name), err)
		}
	}
	if c.IsSet("autolock") {
		given, spec.Autolock = true, c.Bool("autolock")
	}
	pools, err := setPools(c, spec)
	return given || pools, err
}

// checkLease refuses a lease that is too short for the heartbeat interval.
func checkLease(spec *modelv1.ClusterSpec) error {
	beat, lease := clusterspec.Heartbeat(spec), clusterspec.Lease(spec)
	if lease < clusterspec.MinLease*beat {
		return iostreams.UsageError("--lease %v: want at least %d heartbeats of %v", lease, clusterspec.MinLease, beat)
	}
	return nil
}
