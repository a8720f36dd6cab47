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
	tpmFlag, tangFlag, kmsFlag = "Add this flag inside", "Add this flag to", "On AWS, the flag"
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
	seal  string   // the commands that seal the key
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

func (m *sealedManager) restart() {
	m.Helper()
	m.check(m.Hosts[manager].StopDaemon(m.Ctx))
	m.check(m.Hosts[manager].StartDaemon(m.Ctx, m.flags...))
}

func (m *sealedManager) restartUnlocked() {
	m.Helper()
	m.restart()
	m.awaitState("active")
}

// restartLocked waits for the cause in the log, because a manager is also locked while its unlock command still runs.
func (m *sealedManager) restartLocked(cause string) {
	m.Helper()
	count := func() int { return strings.Count(m.Hosts[manager].LogTail(8<<20), cause) }
	before := count()
	m.restart()
	ctx, stop := context.WithTimeout(m.Ctx, m.Patience)
	defer stop()
	for count() == before {
		if !wait.Sleep(ctx, 100*time.Millisecond) {
			m.Fatalf("the daemon has not logged %q", cause)
		}
	}
	m.Must(manager, "ctl info", "Swarm: locked")
}

func (m *sealedManager) wantNoSeal() {
	m.Helper()
	if r := m.Run(manager, m.seal); r.Code == 0 || strings.Contains(r.Stdout, "sealed\n") {
		m.Fatalf("the recipe has exited with %d and printed %q, want a failure", r.Code, r.Stdout)
	}
}

// rotate follows the guide for a manager that has restarted between a rotation and the new seal.
func (m *sealedManager) rotate(file string) {
	m.Helper()
	m.Must(manager, "ctl swarm unlock-key --rotate -q >/tmp/key && cp "+file+" /tmp/previous")
	m.Until(manager, "ctl swarm unlock-key --check && echo current", "current")
	m.restartLocked("does not unlock this manager")
	m.wantNoSeal() // a locked manager does not print the key
	m.Must(manager, "cmp "+file+" /tmp/previous")
	m.unlockAndSeal()
}

// unlockAndSeal repairs a manager whose sealed file is outdated. It needs the key in /tmp/key.
func (m *sealedManager) unlockAndSeal() {
	m.Helper()
	m.Must(manager, "ctl swarm unlock </tmp/key")
	m.awaitState("active")
	m.Must(manager, m.seal, "sealed\n")
	m.restartUnlocked()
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
		if command, ok := strings.CutPrefix(got, before+"--unlock-command\n"); !ok || strings.Count(command, "\n") != 1 {
			t.Errorf("%q: got the flags %q, want those of the example and one unlock command", flag, got)
		}
	}
}

func TestTheRecipeForATPMUnlocksOnlyWithThatTPM(t *testing.T) {
	m := newSealedManager(t, []string{"systemd", "swtpm", "tpm2-tools", "libtss2-tcti-swtpm0"})
	m.Must(manager, useEmulatedTPM)
	m.seal = m.code("### With a TPM")
	m.readFlags(tpmFlag)
	m.wantNoSeal() // the host has no TPM yet

	m.Must(manager, startTPM("2321"))
	m.Must(manager, m.seal, "sealed\n")
	m.restartUnlocked()
	m.rotate("/etc/skep/unlock.cred")

	m.Must(manager, extendPCR7("2321"))
	m.restartLocked("the unlock command failed")
	m.unlockAndSeal()

	// A thief has every file of the host, and another TPM with the same measurements.
	m.Must(manager, startTPM("2331"))
	m.Must(manager, extendPCR7("2331"))
	m.restartLocked("the unlock command failed")
}

func TestTheRecipeForTangUnlocksOnlyWhileTheServerAnswers(t *testing.T) {
	testenv.Long(t)
	m := newSealedManager(t, []string{"systemd", "clevis", "tang"}, keyServer)
	m.Must(keyServer, `mkdir /tmp/keys && /usr/libexec/tangd-keygen /tmp/keys
setsid systemd-socket-activate --inetd --accept --listen 80 /usr/libexec/tangd /tmp/keys >/dev/null 2>&1 </dev/null &`)
	m.Until(keyServer, "tang-show-keys >/tmp/thumbprint && echo ready", "ready")
	address, thumbprint := m.Hosts[keyServer].Address().String(), strings.TrimSpace(m.Must(keyServer, "cat /tmp/thumbprint"))
	m.seal = m.code("### With a Tang server", "tang.example.com="+address, "THUMBPRINT="+thumbprint)
	m.readFlags(tangFlag)
	m.Must(manager, m.seal, "sealed\n")
	m.restartUnlocked()
	m.rotate("/etc/skep/unlock.jwe")

	m.check(m.Hosts[keyServer].Unplug())
	m.restartLocked("the unlock command failed")
	m.check(m.Hosts[keyServer].Plug())
	m.awaitState("active")
}
