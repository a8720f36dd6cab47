package machine

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/token"
	"github.com/skep-project/skep/internal/release"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// installScript is the file of a release that checks and installs the others.
const installScript = "install.sh"

func cloudInitCommand(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "cloud-init",
		Usage: "print user data with which the hosts of a group install Skep and join as workers",
		Description: "The user data is a shell script with a new join token. Programs on a host can often read it, so the token is only for workers, and only for hosts in --from. " +
			"The command checks the signature of the release, and the hosts install only the files of that release. They need curl or wget.",
		Flags: append([]cli.Flag{
			&cli.StringSliceFlag{Name: "from", Usage: "accept only hosts that connect from `NETWORK`, such as 10.0.0.0/16 (required)"},
			&cli.StringSliceFlag{Name: "label", Aliases: []string{"l"}, KeepSpace: true, Usage: "add the label `KEY=VALUE` to the nodes"},
			&cli.StringFlag{Name: "ttl", Value: "90d", Usage: "let the token expire after `TIME`, such as 12h or 30d"},
			&cli.UintFlag{Name: "uses", Value: 500, Usage: "let `NUMBER` hosts join with the token"},
			&cli.DurationFlag{Name: "gone-after", Value: time.Hour, Usage: "remove a node when it has been down for `TIME` (0: never)"},
			&cli.StringFlag{Name: "program", Usage: "install `RELEASE`: a URL, a version or latest (default: the version of this ctl)"},
			conn.TimeoutFlag(conn.TaskTimeout),
		}, sourceFlags("program")[1:]...),
		Before: func(c *cli.Context) error {
			_, err := groupToken(c)
			return err
		},
		Action: conn.With(s, printUserData),
	}
}

// groupToken returns the request for the token of a group.
func groupToken(c *cli.Context) (*controlv1.CreateTokenRequest, error) {
	ttl, ok := parseDays(c.String("ttl"))
	switch {
	case c.Args().Present():
		return nil, iostreams.UsageError("machine cloud-init: unexpected argument %q", c.Args().First())
	case len(c.StringSlice("from")) == 0:
		return nil, iostreams.WithHint(iostreams.UsageError("machine cloud-init: --from is required, because the user data contains a join token"),
			"name the network of the group: --from 10.0.0.0/16")
	case !ok:
		return nil, iostreams.UsageError("--ttl %q: want a time such as 12h or 30d", c.String("ttl"))
	case c.Uint("uses") == 0 || c.Uint("uses") > math.MaxUint32:
		return nil, iostreams.UsageError("--uses %d: want at least 1", c.Uint("uses"))
	}
	labels, err := typedLabels(c)
	return &controlv1.CreateTokenRequest{
		RequestId: conn.RequestID(), Role: modelv1.Role_ROLE_WORKER, Description: "ctl machine cloud-init", From: c.StringSlice("from"), Labels: labels,
		Ttl: int64(ttl), Uses: uint32(c.Uint("uses")), GoneAfter: int64(c.Duration("gone-after")),
	}, err
}

// parseDays parses a positive duration, or a number of days such as 90d.
func parseDays(text string) (d time.Duration, ok bool) {
	if number, isDays := strings.CutSuffix(text, "d"); isDays {
		days, err := strconv.ParseUint(number, 10, 16)
		return time.Duration(days) * 24 * time.Hour, err == nil && days > 0 //nolint:gosec // 16 bits
	}
	d, err := time.ParseDuration(text)
	return d, err == nil && d > 0
}

// printUserData creates the token last, so that no error leaves one behind.
func printUserData(ctx context.Context, c *cli.Context, api *conn.Conn) error {
	s := api.Streams()
	req, err := groupToken(c)
	if err != nil {
		return err
	}
	cluster, err := conn.Read(ctx, api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{})
	if err != nil {
		return err
	}
	data := userData{managers: cluster.GetManagerAddresses(), fips: cluster.GetCluster().GetFips()}
	api.Waiting("the release")
	if data.installer, err = findInstaller(ctx, c, s); err != nil {
		return err
	}
	api.Waiting("the list of nodes")
	var nodes []*node
	_, err = conn.Pages(func(page *controlv1.Page) (*controlv1.ListNodesResponse, error) {
		return conn.Read(ctx, api, controlv1.ControlClient.ListNodes, &controlv1.ListNodesRequest{Page: page})
	}, func(a *controlv1.ListNodesResponse) { nodes = append(nodes, a.GetNodes()...) })
	if err == nil {
		err = checkNewWorkers(nodes, data.version)
	}
	if err != nil {
		return err
	}
	api.Waiting("the managers to create the token")
	secret, resp, err := token.Create(ctx, api, req)
	if err != nil {
		return err
	}
	data.token = secret
	if _, err := io.WriteString(s.Out, data.script()); err != nil {
		return err
	}
	t := resp.GetToken()
	s.Info("The user data contains the join token %s, for %s until %s. Replace it before then, and when all of today's managers are replaced.",
		formatter.ShortID(t.GetId()), formatter.Count(uint64(t.GetUses()), "host"), time.Unix(0, t.GetExpiresAt()).UTC().Format(time.RFC3339))
	return nil
}

// An installer is the install.sh of a release.
type installer struct {
	// url and version are those of the release.
	url, version string
	// scriptSum and listSum are the SHA-256 of the script and of SHA256SUMS, with which the script checks the other files.
	scriptSum, listSum string
}

// findInstaller checks the release that the flags name.
func findInstaller(ctx context.Context, c *cli.Context, s *iostreams.Streams) (installer, error) {
	src, err := newSource(c, s, "program")
	if err != nil {
		return installer{}, err
	}
	defer src.close()
	name := cmp.Or(src.name, src.version)
	url, _ := release.Locate(name)
	switch {
	case !strings.HasPrefix(url, "https://") && !strings.HasPrefix(url, "http://"):
		return installer{}, iostreams.WithHint(iostreams.UsageError("machine cloud-init: the hosts cannot download the release %q", release.Redact(name)),
			"copy its folder to a web server, and name it with --program URL")
	case release.Redact(url) != url:
		return installer{}, iostreams.WithHint(iostreams.UsageError("machine cloud-init: the URL of the release has a login, which every user of a host could read"),
			"let the hosts download the release without one")
	}
	if err := src.open(ctx, name); err != nil {
		return installer{}, err
	}
	if name == "latest" { // the next release has another install.sh
		url, _ = release.Locate(src.version)
	}
	sum, err := src.release.Sum(installScript)
	return installer{url: strings.TrimSuffix(url, "/"), version: src.version, scriptSum: sum, listSum: src.release.ListSum}, err
}

// userData is what a new host needs to join.
type userData struct {
	installer

	token    ca.Token
	managers []string
	fips     bool
}

// script returns a script for sh. It repeats the steps that need the network, because that is often late at the first start.
// The token is in no command line. The script downloads the files itself, because install.sh would take any signed list from the
// server. It limits them as package release does; ulimit counts blocks of 512 bytes.
func (d userData) script() string {
	settings := ""
	if d.fips {
		settings = fipsScript + "\n"
	}
	return fmt.Sprintf(`#!/bin/sh
# Installs Skep, and lets this host join a swarm as a worker. It contains a join token.
set -eu
PATH=$PATH:/usr/local/bin:/opt/bin
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
from=%s
retry() {
	for pause in 5 10 20 40 80; do
		"$@" && return
		sleep $pause
	done
	"$@"
}
# get FILE MIB SECONDS
get() (
	trap '' XFSZ
	ulimit -f $(($2 * 2048)) 2>/dev/null || true
	if command -v curl >/dev/null; then curl -fsSL --max-time "$3" -o "$1" "$from/$1"; else timeout "$3" wget -q -O "$1" "$from/$1"; fi
)
join() {
	ctl %s <<'TOKEN'
%s
TOKEN
}
for file in install.sh SHA256SUMS VERSION; do retry get $file 1 60; done
# ctl has checked the release with these sums, so install.sh needs no signature.
sha256sum -c <<SUMS
%s  install.sh
%s  SHA256SUMS
SUMS
case $(uname -m) in aarch64 | arm64) arch=arm64 ;; *) arch=amd64 ;; esac
retry get ctl_linux_$arch.gz 1024 3600
%sretry sh install.sh --from . --unsigned
retry join
`, quote(d.url), quote(joinArgs(d.managers)...), d.token.Reveal(), d.scriptSum, d.listSum, settings)
}
