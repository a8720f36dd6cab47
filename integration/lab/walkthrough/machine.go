package walkthrough

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
)

// A host is a row of "ctl lab ls".
type host struct{ address, log string }

// Open creates a stage without hosts. bin is the directory of ctl and the container runtime.
func Open(bin string, tell Reporter) (*Stage, error) {
	bin, err := filepath.Abs(bin)
	if err != nil {
		return nil, err
	}
	home, err := os.MkdirTemp("/var/lib", "skep-walkthrough-") // /tmp can be small, or mounted with noexec
	if err != nil {
		return nil, fmt.Errorf("the walkthrough needs root: %w", err)
	}
	s := &Stage{
		hosts: map[string]host{}, reporter: tell, tokens: map[string]string{}, containers: map[string]string{},
		// The lab and the contexts are not the user's. The last two variables are those of package lab.
		env: []string{"PATH=" + bin + ":" + os.Getenv("PATH"), "CTL_LAB_DIR=" + home + "/lab", "XDG_CONFIG_HOME=" + home, "HTTPS_PROXY=http://127.0.0.1:1", "SKEP_TUNNEL_ONLY=1"},
	}
	if s.removeLab, err = removeAtTheEnd(home, s.env); err != nil {
		return nil, errors.Join(err, os.Remove(home))
	}
	return s, nil
}

// removeAtTheEnd starts a process that removes the lab and home when the caller calls the result, or has crashed.
func removeAtTheEnd(home string, env []string) (remove func() error, err error) {
	var out bytes.Buffer
	cmd := exec.Command("sh", "-c", `read -r _; said=$(ctl lab down 2>&1) && exec rm -r "$1"; echo "$said"; exit 1`, "sh", home)
	cmd.Env, cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = env, &out, &out, &syscall.SysProcAttr{Setsid: true}
	alive, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	return func() error {
		if err := errors.Join(alive.Close(), cmd.Wait()); err != nil {
			return fmt.Errorf("ctl lab down: %w: %s", err, &out)
		}
		return nil
	}, cmd.Start()
}

// Close removes the lab.
func (s *Stage) Close() error {
	err := s.removeLab()
	if s.registry != nil {
		err = errors.Join(err, s.registry.Close())
	}
	return err
}

// Logs returns the end of every daemon's log.
func (s *Stage) Logs(bytes int) string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(s.hosts)) {
		text, _ := os.ReadFile(s.hosts[name].log)
		fmt.Fprintf(&b, "--- daemon of %s\n%s\n", name, text[max(0, len(text)-bytes):])
	}
	return b.String()
}

// StartHosts creates hosts with their daemons. They get their images from a registry on this machine.
func (s *Stage) StartHosts(ctx context.Context, names ...string) error {
	up := "ctl lab up "
	if s.registry == nil {
		up += "--offline "
	}
	if _, err := s.must(ctx, here, up+strings.Join(names, " ")); err != nil {
		return err
	}
	list, err := s.output(ctx, here, "ctl lab ls --format '{{.Name}} {{.Address}} {{.Log}} {{.Gateway}}'")
	if err != nil {
		return err
	}
	for line := range strings.Lines(list) {
		row := strings.Fields(line)
		s.hosts[row[0]], s.gateway = host{address: row[1], log: row[2]}, netip.MustParseAddr(row[3])
	}
	if s.registry == nil {
		if s.registry, err = lab.StartRegistry(ctx, s.gateway); err != nil {
			return err
		}
	}
	for _, name := range names {
		if _, err := s.output(ctx, name, s.registry.MirrorCommand()); err != nil {
			return err
		}
	}
	return nil
}

// boot switches a host on, or starts only its daemon, and waits until the daemon responds.
func (s *Stage) boot(ctx context.Context, name string) error {
	_, err := s.must(ctx, here, "ctl lab start "+name)
	return err
}

// kill cuts a host's power.
func (s *Stage) kill(ctx context.Context, name string) error {
	s.killed = time.Now()
	_, err := s.must(ctx, here, "ctl lab kill "+name)
	return err
}

// here is this machine, in place of the name of a host.
const here = ""

// place returns where a line for a host runs. As an operator does, the stage runs ctl on this machine after "ctl lab use".
func (s *Stage) place(host, line string) string {
	if strings.HasPrefix(line, "ctl ") && !s.inShell {
		return here
	}
	return host
}

// commandTimeout limits every command. ctl must end by itself before that.
const commandTimeout = 60 * time.Second

// run runs a line of the shell for a host.
func (s *Stage) run(ctx context.Context, host, line string) (lab.Result, error) {
	if s.place(host, line) != here {
		return s.shell(ctx, `exec ctl lab sh "$1" sh -c "$2"`, host, line)
	}
	if host != here && host != s.used {
		if _, err := s.must(ctx, here, "ctl lab use "+host); err != nil {
			return lab.Result{}, err
		}
		s.used = host
	}
	return s.shell(ctx, line)
}

// shell runs a line on this machine.
func (s *Stage) shell(ctx context.Context, line string, args ...string) (lab.Result, error) {
	ctx, stop := context.WithTimeoutCause(ctx, commandTimeout, fmt.Errorf("the command did not end within %v", commandTimeout))
	defer stop()
	var out, errs strings.Builder
	cmd := exec.CommandContext(ctx, "sh", append([]string{"-c", line, "sh"}, args...)...)
	cmd.Env, cmd.Stdout, cmd.Stderr = s.env, &out, &errs
	cmd.WaitDelay = 500 * time.Millisecond // a process in the background can keep the output open
	began := time.Now()
	if err := cmd.Run(); cmd.ProcessState == nil {
		return lab.Result{}, fmt.Errorf("%s: %w", line, err)
	}
	return lab.Result{Stdout: out.String(), Stderr: errs.String(), Code: cmd.ProcessState.ExitCode(), Took: time.Since(began)}, context.Cause(ctx)
}

// output runs a line that must succeed, without a report.
func (s *Stage) output(ctx context.Context, host, line string) (string, error) {
	r, err := s.run(ctx, host, line)
	if err == nil && r.Code != 0 {
		err = fmt.Errorf("%s on %s: exit code %d: %s", line, host, r.Code, strings.TrimSpace(r.Stderr))
	}
	return strings.TrimSpace(r.Stdout), err
}
