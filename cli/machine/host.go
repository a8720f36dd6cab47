package machine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/hostreport"
	"github.com/skep-project/skep/internal/release"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// A host is one that a command works on.
type host struct {
	// name is for messages: the destination that the operator has typed, or the name of the node.
	name string
	// address is zero for the host that runs this command.
	address address
	// node is nil until the host is in the swarm.
	node  *controlv1.NodeView
	shell shell
	facts facts
	// problems are what "ctl host check" has found after the installation.
	problems []hostreport.Result
	// payload is the file to install. It is nil if the host has it.
	payload *payload
	status  status
	// stranded has the warnings about tasks that find no other node when the host is drained, and about services that are then down.
	stranded []string
}

// connect opens the shells of all hosts, one after the other. The caller calls end, also after an error.
func (j *job) connect(ctx context.Context, hosts []*host) (end func(), err error) {
	end = func() {
		for _, h := range hosts {
			if h.shell != nil {
				h.shell.close()
			}
		}
	}
	for _, h := range hosts {
		if h.shell, err = j.ssh.connect(ctx, h.address); ctx.Err() != nil {
			return end, fmt.Errorf("%s: connect: %w; no host was changed", h.name, errInterrupted)
		} else if err != nil {
			return end, fmt.Errorf("%s: connect: %w; no host was changed", h.name, err)
		}
	}
	return end, nil
}

func (h *host) inspect(ctx context.Context) error {
	out, err := h.shell.run(ctx, inspectScript, nil)
	if err == nil {
		h.facts = parseFacts(out)
	}
	return err
}

// change runs a script that changes the host. An interrupt does not end it, because dpkg or "ctl install" would stop halfway.
// After a lost connection the script continues, so the next one waits for its lock.
func (h *host) change(ctx context.Context, script string, input io.Reader) (string, error) {
	run := context.WithoutCancel(ctx)
	if deadline, ok := ctx.Deadline(); ok {
		var stop context.CancelFunc
		run, stop = context.WithDeadline(run, deadline)
		defer stop()
	}
	return h.shell.run(run, "flock -o /run sh -c "+quote(script), input)
}

// program returns the path of the installed ctl.
func (h *host) program() string {
	if h.facts.packaged() || h.payload != nil && h.payload.format != release.OneFile {
		return packagedProgram
	}
	return h.facts.prefix.Program()
}

// stagingDir returns the directory for the file that is about to be installed. Many hosts run no programs from /tmp.
func (h *host) stagingDir() string { return h.facts.prefix.Lib() + "-incoming" }

// staged returns the path of the payload on the host.
func (h *host) staged() string {
	if h.payload.format == release.OneFile {
		return h.stagingDir() + "/ctl"
	}
	return h.stagingDir() + "/skep." + string(h.payload.format)
}

// ctl returns the script that calls the daemon of the host.
func (h *host) ctl(args ...string) string { return h.program() + ownDaemon + quote(args...) }

func (h *host) info(ctx context.Context) (daemonInfo, error) {
	out, err := h.shell.run(ctx, h.program()+ownDaemon+infoArgs, nil)
	return parseInfo(out), err
}

// copy sends the payload to the staging directory.
func (h *host) copy(ctx context.Context) error {
	p := h.payload
	if p == nil {
		return nil
	}
	f, err := os.Open(p.path)
	if err != nil {
		return err
	}
	defer f.Close()
	write := "cat"
	if p.compressed {
		write = "gzip -dc"
	}
	script := fmt.Sprintf("rm -rf %[1]s && (umask 022 && mkdir -p -m 700 %[1]s) && %[2]s >%[3]s && chmod 700 %[3]s && sha256sum <%[3]s", h.stagingDir(), write, h.staged())
	out, err := h.change(ctx, script, &upload{from: f, size: p.size, status: &h.status, interrupted: ctx.Err})
	if sum, _, _ := strings.Cut(out, " "); err == nil && sum != p.sum {
		return errors.New("the file on the host differs from the one that was sent")
	}
	return err
}

// An upload is a reader that shows its progress, and ends at an interrupt.
type upload struct {
	from        io.Reader
	sent, size  int64
	status      *status
	interrupted func() error
}

func (u *upload) Read(p []byte) (int, error) {
	if err := u.interrupted(); err != nil {
		return 0, err
	}
	n, err := u.from.Read(p)
	u.sent += int64(n)
	u.status.progress(u.sent, u.size)
	return n, err
}

// unstage removes the copy.
func (h *host) unstage(ctx context.Context) error {
	_, err := h.change(ctx, "rm -rf "+h.stagingDir(), nil)
	return err
}

// fipsScript gives a host without settings those of a daemon in FIPS 140-3 mode.
const fipsScript = "[ -e " + settingsFile + ` ] || (umask 077 && echo 'SKEP_FLAGS="--fips"' >` + settingsFile + ")"

func (h *host) writeFIPSSettings(ctx context.Context) error {
	_, err := h.change(ctx, fipsScript, nil)
	return err
}

func (h *host) removeSettings(ctx context.Context) error {
	_, err := h.change(ctx, "rm -f "+settingsFile, nil)
	return err
}

// thenStart follows "ctl install", which leaves a stopped daemon stopped.
const thenStart = " && systemctl start skep"

// installScript installs the payload, or starts what is installed.
func (h *host) installScript() string {
	// The scripts of a package do not start a daemon, and a policy of the host can keep them from restarting one.
	const start = `{ [ "/proc/$(systemctl show --property=MainPID --value skep)/exe" -ef ` + packagedProgram + " ] || " + restartScript + "; }"
	switch {
	case h.payload == nil && h.facts.packaged():
		return start
	case h.payload == nil:
		return h.program() + " install" + thenStart
	case h.payload.format == release.Deb:
		return "DEBIAN_FRONTEND=noninteractive dpkg --force-confold -i " + h.staged() + " && " + start
	case h.payload.format == release.RPM:
		return "rpm -U --oldpackage --replacepkgs " + h.staged() + " && " + start
	}
	return h.staged() + " install" + thenStart
}

// install installs the payload and waits until the daemon answers.
func (j *job) install(ctx context.Context, h *host) error {
	if _, err := h.change(ctx, h.installScript(), nil); err != nil {
		return err
	}
	return j.await(ctx, h, func() (string, error) {
		info, err := h.info(ctx)
		if h.facts.daemon = info; err != nil {
			return "", err
		}
		return "", nil
	})
}

// installOnFreeHost is install, and returns an error if the daemon then has a node. It can have one in a directory that only
// its flags name, and the undoing of a later step would delete that node.
func (j *job) installOnFreeHost(ctx context.Context, h *host) error {
	if err := j.install(ctx, h); err != nil || !h.facts.hasNode() || h.facts.daemon.Swarm.PendingFingerprint != "" {
		return err
	}
	h.facts.data = true
	return h.facts.checkFree()
}

// purgePackage purges the Debian package. Without the variable, the package keeps the volumes.
const purgePackage = "SKEP_PURGE_VOLUMES=yes dpkg --purge skep"

// undoInstall removes Skep from a host that had none. It deletes data only if the host had none either.
func (h *host) undoInstall(ctx context.Context) error {
	if h.facts.format != "" {
		return nil
	}
	var script string
	switch format := h.payload.format; {
	case format == release.RPM:
		script = "! rpm -q skep || rpm -e skep"
	case format == release.Deb && h.facts.data:
		script = "! dpkg-query -W skep || dpkg --remove skep"
	case format == release.Deb:
		script = "! dpkg-query -W skep || " + purgePackage
	case h.facts.data:
		script = fmt.Sprintf("if [ -e %s ]; then %s uninstall; fi", h.facts.prefix.List(), h.staged())
	default:
		script = fmt.Sprintf("if [ -e %s ] || [ -e %s ]; then %s uninstall --purge; fi", h.facts.prefix.List(), stateDir, h.staged())
	}
	_, err := h.change(ctx, script, nil)
	return err
}

// uninstallScript removes Skep from a host. program is the command for its ctl.
func uninstallScript(format release.Format, program string, purge bool) (string, error) {
	switch {
	case format == release.RPM && purge:
		return "", iostreams.WithHint(errors.New("it has the rpm package, which cannot purge"), "repeat the command without --purge, and delete "+stateDir+" on the host")
	case format == release.RPM:
		return "rpm -e skep", nil
	case format == release.Deb && purge:
		return purgePackage, nil
	case format == release.Deb:
		return "dpkg --remove skep", nil
	case purge:
		return program + " uninstall --purge", nil
	}
	return program + " uninstall", nil
}

// leave ends the membership of the host, or its request to join. It kills containers.
func (h *host) leave(ctx context.Context) error {
	_, err := h.change(ctx, h.ctl("swarm", "leave", "--force"), nil)
	if err == nil {
		return nil
	}
	if info, _ := h.info(ctx); info.Swarm.LocalNodeState == inactive { // without an answer, the first error counts
		return nil
	}
	return err
}
