package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// A target is a set of programs that a release builds with the same settings.
type target struct {
	name, dir string
	tags      string
	cgo       string // the value of CGO_ENABLED
	packages  []string
}

func targets(runtimeTags string) []target {
	const containerd = "github.com/containerd/containerd/v2/cmd/"
	return []target{
		{name: "ctl", dir: ".", cgo: "0", packages: []string{"./cmd/ctl"}},
		{name: "containerd", dir: runtimeDir, cgo: "0", tags: strings.Join(strings.Fields(runtimeTags), ","),
			packages: []string{containerd + "containerd", containerd + "containerd-shim-runc-v2", containerd + "ctr"}},
		{name: "runc", dir: runtimeDir, cgo: "1", tags: "seccomp,netgo,osusergo",
			packages: []string{"github.com/opencontainers/runc"}},
		{name: "skep-verify", dir: "tools/verify", cgo: "0", packages: []string{"."}},
		{name: "skep-restic", dir: resticDir, cgo: "0", tags: "disable_grpc_modules", packages: []string{"github.com/restic/restic/cmd/restic"}},
	}
}

var errNoDatabase = errors.New("the vulnerability database cannot be reached")

func checkVulnerabilities(ctx context.Context, cfg config, r *report) {
	if !cfg.selects(scanName) {
		r.printf(unchecked, "vulnerabilities: skipped")
		return
	}
	// Without input, this mode only reads the date of the database. A scan would load all packages before it fails.
	if _, err := govulncheck(ctx, cfg, nil, "-mode=convert"); err != nil {
		s := failed
		if errors.Is(err, errNoDatabase) && !cfg.requireDB {
			s = unchecked
		}
		r.printf(s, "vulnerabilities: nothing was scanned: %v", err)
		return
	}
	complete := true
	for _, t := range targets(cfg.runtimeTags) {
		if err := checkTarget(ctx, cfg, t, r); err != nil {
			r.printf(failed, "%s: scan for vulnerabilities: %v", t.name, err)
			complete = false
		}
	}
	if complete {
		r.failStale(finding.isVulnerability)
	}
}

func checkTarget(ctx context.Context, cfg config, t target, r *report) error {
	// GOFIPS140 would put a version into the paths of cryptographic packages, and govulncheck matches reports by path.
	env := []string{"GOOS=linux", "GOFIPS140=off", "CGO_ENABLED=" + t.cgo}
	args := append([]string{"-C", filepath.Join(cfg.root, t.dir), "-tags=" + t.tags}, t.packages...)
	s, err := govulncheck(ctx, cfg, env, args...)
	if err != nil {
		return err
	}
	for _, v := range s.reachable {
		r.add(v.finding, fmt.Sprintf("%s: %s %s is reachable (fixed in %s)", t.name, v.module, v.id, cmp.Or(v.fixed, "no version")))
	}
	if len(s.reachable) == 0 {
		r.printf(passed, "%s: no reachable vulnerability in the database of %s", t.name, s.date.Format(time.DateOnly))
	}
	return nil
}

// A scan is the result of one run of govulncheck.
type scan struct {
	date      time.Time // the last change of the database
	reachable []vulnerability
}

type vulnerability struct {
	finding
	fixed string // the version with the fix, if there is one
}

// A message is one object of govulncheck's JSON output.
type message struct {
	Config *struct {
		DB   string
		Date time.Time `json:"db_last_modified"` // absent if govulncheck cannot read the database
	}
	Finding struct {
		OSV   string
		Fixed string `json:"fixed_version"`
		// Trace begins at the vulnerable code. It names a function only if the program can call it.
		Trace []struct{ Module, Function string }
	}
}

func govulncheck(ctx context.Context, cfg config, env []string, args ...string) (scan, error) {
	flags := []string{"-format=json"}
	if cfg.db != "" {
		flags = append(flags, "-db="+cfg.db)
	}
	out, err := output(ctx, env, cfg.govulncheck, append(flags, args...)...)
	if err != nil {
		return scan{}, err
	}
	return readScan(json.NewDecoder(bytes.NewReader(out)))
}

func readScan(messages *json.Decoder) (scan, error) {
	var first message
	if err := messages.Decode(&first); err != nil || first.Config == nil {
		return scan{}, errors.New("read the output of govulncheck: it does not begin with a configuration")
	}
	if first.Config.Date.IsZero() {
		return scan{}, fmt.Errorf("%w at %s", errNoDatabase, first.Config.DB)
	}
	s := scan{date: first.Config.Date}
	for {
		var m message
		if err := messages.Decode(&m); errors.Is(err, io.EOF) {
			return s, nil
		} else if err != nil {
			return scan{}, fmt.Errorf("read the output of govulncheck: %w", err)
		}
		f := m.Finding
		if len(f.Trace) == 0 || f.Trace[0].Function == "" {
			continue
		}
		if v := (vulnerability{finding{f.Trace[0].Module, f.OSV}, f.Fixed}); !slices.Contains(s.reachable, v) {
			s.reachable = append(s.reachable, v)
		}
	}
}
