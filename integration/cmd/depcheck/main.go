// Depcheck checks that Skep's dependencies are current. "make release-check-deps" runs it in the root of the repository.
//
// It fails if Go, a shipped program or a direct dependency has a newer patch version, or if govulncheck finds a reachable
// vulnerability, unless tools/dependency-exceptions.txt gives a reason. It changes no file: docs/dev/dependencies.md
// describes the updates.
//
// Depcheck never reports something as current or safe that it could not check.
package main

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// timeout bounds all lookups and scans together. Those that have not ended by then fail.
const timeout = 30 * time.Minute

// scanName selects the scan for vulnerabilities in -only and -skip.
const scanName = "govulncheck"

type config struct {
	root        string   // the repository
	only, skip  []string // module paths, goName and scanName; an empty only means all
	govulncheck string   // the program
	db          string   // empty means govulncheck's default
	requireDB   bool
	runtimeTags string
}

func (c config) selects(name string) bool {
	return (len(c.only) == 0 || slices.Contains(c.only, name)) && !slices.Contains(c.skip, name)
}

func main() {
	cfg := config{root: "."}
	flag.Func("only", "check only these `names`, separated by commas: module paths, go, govulncheck", appendTo(&cfg.only))
	flag.Func("skip", "do not check these `names`", appendTo(&cfg.skip))
	flag.StringVar(&cfg.govulncheck, "govulncheck", "govulncheck", "the `program` that scans for vulnerabilities")
	flag.StringVar(&cfg.db, "db", "", "the `URL` of a copy of the vulnerability database")
	flag.BoolVar(&cfg.requireDB, "require-db", false, "fail if the vulnerability database cannot be reached")
	flag.StringVar(&cfg.runtimeTags, "runtime-tags", "", "the build `tags` of containerd")
	flag.Parse()
	if flag.NArg() > 0 {
		flag.Usage()
		os.Exit(2)
	}
	if err := run(context.Background(), cfg, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "depcheck:", err)
		os.Exit(1)
	}
}

func appendTo(names *[]string) func(string) error {
	return func(value string) error {
		*names = append(*names, strings.Split(value, ",")...)
		return nil
	}
}

func run(ctx context.Context, cfg config, out io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	pins, err := readPins(cfg.root)
	if err != nil {
		return err
	}
	for _, name := range slices.Concat(cfg.only, cfg.skip) {
		if name != scanName && len(pins[name]) == 0 {
			return fmt.Errorf("select %q: not go, govulncheck, a shipped program or a direct dependency", name)
		}
	}
	exceptions, err := readExceptions(cfg.root)
	if err != nil {
		return err
	}
	r := &report{out: out, exceptions: exceptions}
	checkVersions(ctx, cfg, pins, r)
	checkVulnerabilities(ctx, cfg, r)
	if r.failures > 0 {
		return fmt.Errorf("%d of the checks failed; see docs/dev/dependencies.md", r.failures)
	}
	return nil
}

// output runs a program with additional variables. Its error includes the program's standard error.
func output(ctx context.Context, env []string, program string, args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), env...), &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("run %s: %w: %s", filepath.Base(program), err, bytes.TrimSpace(stderr.Bytes()))
	}
	return out, nil
}
