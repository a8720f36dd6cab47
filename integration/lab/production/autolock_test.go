//go:build lab

package production

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/guide"
	"github.com/skep-project/skep/internal/testenv"
	"github.com/skep-project/skep/internal/wait"
)

const (
	autolockPage = guides + "autolock.md"
	// manager is the only node of the swarm, and keyServer runs Tang.
	manager, keyServer = "dev01", "tang"
	// These words of the guide come before the flags of its recipes.
	tpmFlag, tangFlag, kmsFlag = "Add these flags inside", "Add these flags to", "The flags to add"
)

// useEmulatedTPM lets systemd-creds use the emulator at the port in /tmp/tpm, and never a TPM of this machine. The emulator
// lacks the kernel's resource manager, which frees objects and sessions. systemd would not store a key of the host in the
// /var/lib of a lab host, which is in memory, so that key gets a place on the disk.
const useEmulatedTPM = `echo 2321 >/tmp/tpm; cat >/usr/local/bin/systemd-creds <<'END' && chmod +x /usr/local/bin/systemd-creds
#!/bin/sh
export TPM2TOOLS_TCTI=swtpm:host=127.0.0.1,port=$(cat /tmp/tpm) SYSTEMD_CREDENTIAL_SECRET=/var/lib/skep/credential.secret
for kind in -t -l -s; do tpm2_flushcontext $kind 2>/dev/null; done
exec /usr/bin/systemd-creds --tpm2-device="$TPM2TOOLS_TCTI" "$@"
END`

// startTPM returns the commands that replace the TPM of a host by a new one. The emulator also uses the next port.
func startTPM(port string) string {
	return "echo " + port + " >/tmp/tpm; swtpm socket --tpm2 --daemon --flags not-need-init,startup-clear --tpmstate dir=$(mktemp -d) " +
		"--server type=tcp,port=" + port + " --ctrl type=tcp,port=$((" + port + " + 1)) >/dev/null 2>&1"
}

// extendPCR7 returns the command that changes a TPM as an update of the lists of Secure Boot does.
func extendPCR7(port string) string {
	return "tpm2_pcrextend --tcti swtpm:host=127.0.0.1,port=" + port + " 7:sha256=" + strings.Repeat("1", 64)
}

// A sealedManager is a manager with autolock that follows one recipe of the guide.
type sealedManager struct {
	*fixture.Stage
	flags []string // of the daemon
}

func newSealedManager(t *testing.T, packages []string, otherHosts ...string) *sealedManager {
	t.Helper()
	m := &sealedManager{Stage: fixture.NewHostsWithoutPower(t, append(otherHosts, manager)...)}
	m.Patience = time.Minute
	for _, h := range m.Hosts {
		m.check(h.Boot(m.Ctx))
		m.check(h.Install(m.Ctx, packages...))
	}
	m.check(m.Hosts[manager].StartDaemon(m.Ctx))
	m.awaitState("inactive")
	m.Must(manager, "ctl swarm init --default-network host\n"+m.code("## Turn autolock on"), "SKEPKEY-1-")
	m.Must(manager, "ctl swarm unlock-key -q >/tmp/key")
	return m
}

func (m *sealedManager) check(errs ...error) {
	m.Helper()
	if err := errors.Join(errs...); err != nil {
		m.Fatal(err)
	}
}

func (m *sealedManager) code(words string, changes ...string) string {
	m.Helper()
	code, err := guide.Code(autolockPage, words, changes...)
	m.check(err)
	return code
}

// splitFlags prints each flag of SKEP_FLAGS in a line. Like systemd, it keeps a text in quotes together.
const splitFlags = `eval "set -- $SKEP_FLAGS"; printf '%s\n' "$@"`

// withFlag returns the text of /etc/default/skep with a flag before the last quotation mark, as the guide says.
func withFlag(settings, flag string) string {
	end := strings.LastIndex(settings, `"`)
	return settings[:end] + " " + strings.TrimSpace(flag) + settings[end:]
}

// readFlags takes the flag after words for the daemon.
func (m *sealedManager) readFlags(words string) {
	m.Helper()
	m.flags = strings.Split(strings.TrimSpace(m.Must(manager, withFlag(`SKEP_FLAGS="";`, m.code(words))+splitFlags)), "\n")
}

func (m *sealedManager) awaitState(state string) {
	m.Helper()
	m.Until(manager, "ctl info | grep Swarm:", "Swarm: "+state)
}

// restart runs the commands while the daemon is stopped.
func (m *sealedManager) restart(commands ...string) {
	m.Helper()
	m.check(m.Hosts[manager].StopDaemon(m.Ctx))
	for _, line := range commands {
		m.Must(manager, line)
	}
	m.check(m.Hosts[manager].StartDaemon(m.Ctx, m.flags...))
}

func (m *sealedManager) restartUnlocked() {
	m.Helper()
	m.restart()
	m.awaitState("active")
}

// awaitLog waits until the daemon logs a text after the start of do.
func (m *sealedManager) awaitLog(text string, do func()) {
	m.Helper()
	count := func() int { return strings.Count(m.Hosts[manager].LogTail(8<<20), text) }
	before := count()
	do()
	ctx, stop := context.WithTimeout(m.Ctx, m.Patience)
	defer stop()
	for count() == before {
		if !wait.Sleep(ctx, 100*time.Millisecond) {
			m.Fatalf("the daemon has not logged %q", text)
		}
	}
}

// restartLocked waits for the failure in the log, because a manager is also locked while its unlock command still runs.
func (m *sealedManager) restartLocked(commands ...string) {
	m.Helper()
	m.awaitLog("the unlock command failed", func() { m.restart(commands...) })
	m.Must(manager, "ctl info", "Swarm: locked")
}

// unlock enters the key in /tmp/key.
func (m *sealedManager) unlock() {
	m.Helper()
	m.Must(manager, "ctl swarm unlock </tmp/key")
	m.awaitState("active")
}

// awaitSeal waits until the daemon seals the key after the start of do, and the check of the guide passes.
func (m *sealedManager) awaitSeal(do func()) {
	m.Helper()
	m.awaitLog("unlock key saved", do)
	m.Until(manager, "("+m.code("check the result:")+") && echo saved", "saved")
}

// rotate follows the guide, and restarts the manager without another step.
func (m *sealedManager) rotate() {
	m.Helper()
	m.Must(manager, m.code("## Rotate the key"), "SKEPKEY-1-")
	m.restartUnlocked()
	m.Must(manager, "ctl swarm unlock-key -q >/tmp/key")
}

func TestTheFlagsOfTheRecipesKeepThoseOfTheExample(t *testing.T) {
	example, err := os.ReadFile(source + "/etc/default/skep")
	if err != nil {
		t.Fatal(err)
	}
	flagsOf := func(settings string) string {
		out, err := exec.CommandContext(t.Context(), "sh", "-ec", settings+splitFlags).Output()
		if err != nil {
			t.Errorf("%s: %v", settings, err)
		}
		return string(out)
	}
	before := flagsOf(string(example))
	for _, words := range []string{tpmFlag, tangFlag, kmsFlag} {
		flag, err := guide.Code(autolockPage, words)
		if err != nil {
			t.Error(err)
			continue
		}
		if strings.Contains(flag, "SKEP_FLAGS=") {
			t.Errorf("%q replaces the other flags of the daemon", flag)
			continue
		}
		got := flagsOf(withFlag(string(example), flag))
		if command, ok := strings.CutPrefix(got, before+"--unlock-save-command\n/etc/skep/save-unlock-key\n--unlock-command\n"); !ok || strings.Count(command, "\n") != 1 {
			t.Errorf("%q: got the flags %q, want those of the example, the save command and one unlock command", flag, got)
		}
	}
}

func TestTheRecipeForATPMUnlocksOnlyWithThatTPM(t *testing.T) {
	m := newSealedManager(t, []string{"systemd", "swtpm", "tpm2-tools", "libtss2-tcti-swtpm0"})
	m.Must(manager, useEmulatedTPM)
	m.Must(manager, m.code("### With a TPM"))
	m.readFlags(tpmFlag)
	m.restartLocked()
	m.unlock()
	// The host has no TPM yet.
	m.Until(manager, "ctl node ls", "unlock key not saved")
	m.MustExit(manager, "ctl swarm unlock-key --rotate -q >/tmp/key", 4, "dev01: the save command has failed")
	m.MustExit(manager, "ctl swarm check", 1, "unsaved-unlock-key (high)")
	m.Must(manager, "test ! -e /etc/skep/unlock.cred")

	m.awaitSeal(func() { m.Must(manager, startTPM("2321")) })
	m.restartUnlocked()
	m.rotate()

	m.restartLocked(extendPCR7("2321"))
	m.awaitSeal(m.unlock)
	m.restartUnlocked()

	// A thief has every file of the host, and another TPM with the same measurements.
	m.restartLocked(startTPM("2331"), extendPCR7("2331"))
}

func TestTheRecipeForTangUnlocksOnlyWhileTheServerAnswers(t *testing.T) {
	testenv.Long(t)
	m := newSealedManager(t, []string{"systemd", "clevis", "tang"}, keyServer)
	m.Must(keyServer, `mkdir /tmp/keys && /usr/libexec/tangd-keygen /tmp/keys
setsid systemd-socket-activate --inetd --accept --listen 80 /usr/libexec/tangd /tmp/keys >/dev/null 2>&1 </dev/null &`)
	m.Until(keyServer, "tang-show-keys >/tmp/thumbprint && echo ready", "ready")
	address, thumbprint := m.Hosts[keyServer].Address().String(), strings.TrimSpace(m.Must(keyServer, "cat /tmp/thumbprint"))
	m.Must(manager, m.code("### With a Tang server", "tang.example.com="+address, "THUMBPRINT="+thumbprint))
	m.readFlags(tangFlag)
	m.restartLocked()
	m.awaitSeal(m.unlock)
	m.restartUnlocked()
	m.rotate()

	m.check(m.Hosts[keyServer].Unplug())
	m.restartLocked()
	m.check(m.Hosts[keyServer].Plug())
	m.awaitState("active")
}
