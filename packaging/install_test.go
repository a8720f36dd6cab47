package packaging

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/skep-project/skep/internal/testenv"
)

// installCall is the call of the program in a complete installation.
const installCall = "ctl_linux_amd64 install\n"

// A host runs install.sh with the programs of a small machine, and has a release whose programs record their arguments.
type host struct {
	*testing.T
	dir, release, key string
	shell             string
	env               []string
}

// onHosts runs a test with dash and GNU's programs, and with busybox.
func onHosts(t *testing.T, test func(h *host)) {
	t.Helper()
	t.Parallel()
	for shell, programs := range map[string]string{"dash": "curl", "busybox": "wget"} {
		t.Run(shell, func(t *testing.T) {
			t.Parallel()
			test(newHost(t, shell, strings.Fields(programs+" awk cat chmod dirname grep gzip mktemp rm sed sha256sum tr wc")))
		})
	}
}

func newHost(t *testing.T, shell string, programs []string) *host {
	t.Helper()
	h := &host{T: t, dir: t.TempDir(), shell: shell}
	h.release, h.key = h.dir+"/a release", h.dir+"/key"
	h.env = []string{"PATH=" + h.dir + "/bin", "TMPDIR=" + h.dir + "/tmp", "HOME=" + h.dir}
	write(t, h.dir+"/tmp/.keep", "")
	h.program("id", "echo 0")
	h.program("uname", `[ "$1" = -s ] && echo Linux || echo x86_64`)
	h.link("ssh-keygen", "ssh-keygen")
	h.link("sh", shell)
	for _, name := range programs {
		if shell == "busybox" {
			h.link(name, shell)
		} else {
			h.link(name, name)
		}
	}
	h.publish("v0.2.0", h.newKey(h.key))
	return h
}

func (h *host) link(name, program string) {
	h.Helper()
	must(h.T, os.Symlink(need(h.T, program), h.dir+"/bin/"+name))
}

func (h *host) program(name, script string) {
	h.Helper()
	must(h.T, os.RemoveAll(h.dir+"/bin/"+name))
	writeProgram(h.T, h.dir+"/bin/"+name, script)
}

// newKey makes a key and returns its public part.
func (h *host) newKey(path string) string {
	h.Helper()
	run(h.T, h.dir, "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", path)
	return strings.TrimSpace(read(h.T, path+".pub"))
}

func zipped(text string) string {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	w.Write([]byte(text))
	w.Close()
	return b.String()
}

func (h *host) standIn(name string) string {
	return zipped(fmt.Sprintf("#!/bin/sh\necho %s \"$@\" >>'%s/calls'\nexit ${STATUS-0}\n", name, h.dir))
}

// publish writes the release. Without a key, it has no signature.
func (h *host) publish(version, key string) {
	h.Helper()
	must(h.T, os.RemoveAll(h.release))
	script := strings.NewReplacer(
		"@KEY@", key, "@VERSION@", version, "@URL@", h.dir+"/published", "/usr/local/bin/ctl", h.dir+"/bin/installed",
		"$(uname ", "$(bin/uname ", "$(id ", "$(bin/id ", // busybox prefers its own programs to those in PATH
	).Replace(read(h.T, "release/install.sh"))
	sums := ""
	for name, text := range map[string]string{
		"VERSION": version + "\n", "install.sh": script,
		"ctl_linux_amd64.gz": h.standIn("ctl_linux_amd64"), "ctl_linux_arm64.gz": h.standIn("ctl_linux_arm64"),
	} {
		write(h.T, h.release+"/"+name, text)
		sums += fmt.Sprintf("%x  %s\n", sha256.Sum256([]byte(text)), name)
	}
	write(h.T, h.release+"/SHA256SUMS", sums)
	if key != "" {
		h.sign(h.key, "skep-release")
	}
}

func (h *host) sign(key, namespace string) {
	h.Helper()
	must(h.T, os.RemoveAll(h.release+"/SHA256SUMS.sig"))
	run(h.T, h.release, "ssh-keygen", "-q", "-Y", "sign", "-n", namespace, "-f", key, "SHA256SUMS")
}

// serve makes the release available on loopback.
func (h *host) serve() string {
	server := httptest.NewServer(http.FileServer(http.Dir(h.release)))
	h.Cleanup(server.Close)
	return server.URL
}

type result struct {
	code       int
	out, calls string
}

// sh runs the shell, and checks that it leaves no file.
func (h *host) sh(input string, args ...string) result {
	h.Helper()
	write(h.T, h.dir+"/calls", "")
	cmd := exec.CommandContext(h.Context(), h.dir+"/bin/sh", args...)
	cmd.Dir, cmd.Env, cmd.Stdin = h.dir, h.env, strings.NewReader(input)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		h.Fatal(err)
	}
	if left, _ := filepath.Glob(h.dir + "/tmp/skep*"); len(left) > 0 {
		h.Errorf("sh %q left %v", args, left)
	}
	return result{cmd.ProcessState.ExitCode(), string(out), read(h.T, h.dir+"/calls")}
}

func (h *host) install(args ...string) result {
	h.Helper()
	return h.sh("", append([]string{h.release + "/install.sh"}, args...)...)
}

func (h *host) wantCall(r result, want string) {
	h.Helper()
	if r.code != 0 || r.calls != want {
		h.Errorf("got exit code %d and the calls %q, want 0 and %q; output:\n%s", r.code, r.calls, want, r.out)
	}
}

func (h *host) wantRefusal(r result, code int, cause string) {
	h.Helper()
	if r.code != code || r.calls != "" || !strings.Contains(r.out, cause) {
		h.Errorf("got exit code %d and the calls %q, want %d, none, and %q in the output:\n%s", r.code, r.calls, code, cause, r.out)
	}
}

func TestTheScriptInstallsFromItsFolderAnotherFolderAndAURL(t *testing.T) {
	onHosts(t, func(h *host) {
		script := read(h.T, h.release+"/install.sh")
		h.wantCall(h.install(), installCall)
		h.wantCall(h.install("--no-start"), "ctl_linux_amd64 install --no-start\n")
		h.wantCall(h.sh(script, "-s", "--", "--from", h.release), installCall)
		h.wantCall(h.sh(script, "-s", "--", "--from="+h.serve()+"/"), installCall)
	})
}

func TestAScriptWithoutItsProgramTakesThePublishedRelease(t *testing.T) {
	onHosts(t, func(h *host) {
		script := read(h.T, h.release+"/install.sh")
		must(h.T, os.Rename(h.release, h.dir+"/published"))
		write(h.T, h.release+"/install.sh", script)
		write(h.T, h.release+"/SHA256SUMS", "")
		h.wantCall(h.install(), installCall)
		write(h.T, h.dir+"/ctl_linux_amd64.gz", "") // in the current directory
		h.wantCall(h.sh(script), installCall)
	})
}

func TestAScriptTakesNoOtherSignedVersionFromItsOwnAddress(t *testing.T) {
	onHosts(t, func(h *host) {
		script := read(h.T, h.release+"/install.sh")
		for _, version := range []string{"v0.1.0", "v0.3.0"} {
			h.publish(version, strings.TrimSpace(read(h.T, h.key+".pub")))
			must(h.T, os.RemoveAll(h.dir+"/published"))
			must(h.T, os.Rename(h.release, h.dir+"/published"))
			h.wantRefusal(h.sh(script), 1, "has the version "+version+", want v0.2.0")
		}
	})
}

func TestAChangedReleaseIsRefused(t *testing.T) {
	const badSignature, badProgram = "SHA256SUMS is changed, or is signed with another key", "ctl_linux_amd64.gz is incomplete or changed"
	changeProgram := func(h *host) { write(h.T, h.release+"/ctl_linux_amd64.gz", h.standIn("changed")) }
	for name, c := range map[string]struct {
		change func(h *host)
		cause  string
	}{
		"program": {changeProgram, badProgram},
		"program and its sum": {func(h *host) {
			changeProgram(h)
			write(h.T, h.release+"/SHA256SUMS", run(h.T, h.release, "sha256sum", "VERSION", "ctl_linux_amd64.gz")+"\n")
		}, badSignature},
		"program for the other architecture": {func(h *host) { write(h.T, h.release+"/ctl_linux_amd64.gz", h.standIn("ctl_linux_arm64")) }, badProgram},
		"cut program":                        {func(h *host) { must(h.T, os.Truncate(h.release+"/ctl_linux_amd64.gz", 30)) }, badProgram},
		"version":                            {func(h *host) { write(h.T, h.release+"/VERSION", "v0.3.0\n") }, "VERSION is incomplete or changed"},
		"foreign signature":                  {func(h *host) { h.newKey(h.key + "2"); h.sign(h.key+"2", "skep-release") }, badSignature},
		"signature for another purpose":      {func(h *host) { h.sign(h.key, "git") }, badSignature},
		"no signature":                       {func(h *host) { must(h.T, os.Remove(h.release+"/SHA256SUMS.sig")) }, "cannot get SHA256SUMS.sig"},
	} {
		t.Run(name, func(t *testing.T) {
			onHosts(t, func(h *host) {
				c.change(h)
				h.wantRefusal(h.install(), 1, c.cause)
				h.wantRefusal(h.install("--from", h.serve()), 1, c.cause)
			})
		})
	}
}

func TestADownloadThatBreaksOffIsRefused(t *testing.T) {
	onHosts(t, func(h *host) {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			data, _ := os.ReadFile(filepath.Join(h.release, filepath.Base(r.URL.Path)))
			w.Header().Set("Content-Length", fmt.Sprint(len(data)))
			if strings.HasSuffix(r.URL.Path, ".gz") {
				data = data[:len(data)/2]
			}
			w.Write(data)
		}))
		defer server.Close()
		r := h.install("--from", strings.Replace(server.URL, "//", "//user:hidden@", 1))
		if h.wantRefusal(r, 1, "cannot get ctl_linux_amd64.gz from "+server.URL); strings.Contains(r.out, "hidden") {
			h.Errorf("the output has the password: %s", r.out)
		}
	})
}

func TestADownloadEndsAtItsLimit(t *testing.T) {
	const offered = 256 << 20 // more than the buffers of a connection hold
	onHosts(t, func(h *host) {
		for _, name := range []string{"SHA256SUMS", "SHA256SUMS.sig", "VERSION"} {
			var sent atomic.Int64
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path != "/"+name {
					http.ServeFile(w, r, h.release+r.URL.Path)
					return
				}
				for part := make([]byte, 1<<16); sent.Load() < offered; sent.Add(1 << 16) {
					if _, err := w.Write(part); err != nil {
						return
					}
				}
			}))
			h.wantRefusal(h.install("--from", server.URL), 1, name+" has more than 1 MiB")
			if server.Close(); sent.Load() >= offered {
				h.Errorf("the script has read all %d bytes of %s", offered, name)
			}
		}
	})
}

func TestNoPartOfAnIncompleteScriptRuns(t *testing.T) {
	onHosts(t, func(h *host) {
		script := strings.TrimSpace(read(h.T, h.release+"/install.sh"))
		for end := strings.Index(script, "\n{") + 2; end < len(script); end++ {
			if script[end] != '\n' && end < len(script)-40 {
				continue
			}
			// With -x, the shell prints each command that it runs.
			if r := h.sh(script[:end], "-xs", "--", "--from", h.release); r.code == 0 || strings.HasPrefix(r.out, "+") {
				h.Fatalf("the first %d bytes: got exit code %d and %q, want only a syntax error", end, r.code, r.out)
			}
		}
	})
}

func TestAnUnsignedReleaseNeedsItsOption(t *testing.T) {
	onHosts(t, func(h *host) {
		h.publish("v0.2.0", "")
		h.wantRefusal(h.install(), 1, "use --unsigned")
		h.wantCall(h.install("--unsigned"), installCall)
		write(h.T, h.release+"/ctl_linux_amd64.gz", h.standIn("changed"))
		h.wantRefusal(h.install("--unsigned"), 1, "is incomplete or changed")
	})
}

func TestAKeyFileReplacesTheBuiltInKey(t *testing.T) {
	onHosts(t, func(h *host) {
		own, builtIn := h.newKey(h.key+"2"), read(h.T, h.key+".pub")
		h.wantRefusal(h.install("--key", h.key+"2.pub"), 1, "signed with another key")
		h.sign(h.key+"2", "skep-release")
		for _, text := range []string{
			own, "\ufeff" + own + " me@desk\r\n\r\n", builtIn + `release@skep namespaces="skep-release" ` + own + "\n",
			"\xff\xfe" + strings.Join(strings.Split(own+"\r\n", ""), "\x00") + "\x00", // UTF-16
		} {
			write(h.T, h.dir+"/keys", text)
			h.wantCall(h.install("--key", "keys"), installCall)
		}
		write(h.T, h.dir+"/keys", "# "+own+"\n")
		h.wantRefusal(h.install("--key", "keys"), 1, "has no public SSH key")
		h.wantRefusal(h.install("--key", h.key+"2"), 1, "line 1: want a public SSH key")
		h.wantRefusal(h.install("--key", "missing"), 1, "cannot read the key missing")
	})
}

func TestAKeyWithALimitOrAnotherPurposeIsRefused(t *testing.T) {
	onHosts(t, func(h *host) {
		key := read(h.T, h.key+".pub")
		for _, before := range []string{
			`release@skep valid-before="20200101"`, `release@skep namespaces="skep-release",valid-before="20200101"`, `release@skep namespaces="git"`,
			`other@example.com namespaces="git"`, "other@example.com", "release@skep cert-authority",
		} {
			write(h.T, h.dir+"/keys", key+before+" "+key)
			h.wantRefusal(h.install("--key", "keys"), 1, "keys, line 2: want a public SSH key")
		}
	})
}

func TestAFaultOfSSHKeygenIsNotTakenForAChangedRelease(t *testing.T) {
	onHosts(t, func(h *host) {
		for _, answer := range []string{"Ed25519 keys are not allowed in FIPS mode\nCould not verify signature.", "No user exists for uid 1234"} {
			h.program("ssh-keygen", "echo '"+answer+"' >&2; exit 255")
			r := h.install()
			if h.wantRefusal(r, 1, answer); strings.Contains(r.out, "is changed") {
				h.Errorf("the script blames the release: %s", r.out)
			}
		}
	})
}

func TestAnOlderVersionNeedsItsOption(t *testing.T) {
	onHosts(t, func(h *host) {
		key := strings.TrimSpace(read(h.T, h.key+".pub"))
		ascending := []string{"v0.0.0-20261223034703-f9170e3bf2f6", "v0.9.0-rc.2", "v0.9.0-rc.10", "v0.9.0", "v0.9.1-0.20261223034703-f9170e3bf2f6", "v0.9.1-rc.1", "v0.10.0", "v1.0.0"}
		for i, newer := range ascending[1:] {
			h.publish(ascending[i], key)
			h.program("installed", "echo ctl version "+newer)
			h.wantRefusal(h.install(), 1, ascending[i]+" is older than the installed "+newer)
			h.publish(newer, key)
			h.program("installed", "echo ctl version "+ascending[i])
			h.wantCall(h.install(), installCall)
		}
		for _, notNewer := range []string{"v1.0.0", "v1.0.0+dirty", "dev", "dafcc251"} {
			h.program("installed", "echo ctl version "+notNewer)
			h.wantCall(h.install(), installCall)
		}
		h.program("installed", "echo ctl version v1.1.0")
		h.wantCall(h.install("--previous"), installCall)
	})
}

func TestTheScriptFitsTheHost(t *testing.T) {
	onHosts(t, func(h *host) {
		h.program("uname", `[ "$1" = -s ] && echo Linux || echo riscv64`)
		h.wantRefusal(h.install(), 1, "no program for Linux on riscv64")
		h.program("uname", `[ "$1" = -s ] && echo Linux || echo aarch64`)
		h.program("id", "echo 1000")
		h.wantRefusal(h.install(), 1, "has no sudo")
		h.program("sudo", `echo sudo >>calls; exec "$@"`)
		h.wantCall(h.install(), "sudo\nctl_linux_arm64 install\n")

		h.program("ssh-keygen", "echo 'unknown option -- Y' >&2; exit 1")
		h.wantRefusal(h.install(), 1, "needs OpenSSH 8.1")
		must(h.T, os.Remove(h.dir+"/bin/ssh-keygen"))
		h.wantRefusal(h.install(), 1, "install the package openssh-client")
		if h.shell != "busybox" { // it contains wget
			must(h.T, os.Remove(h.dir+"/bin/curl"))
			h.wantRefusal(h.install("--from", h.serve()), 1, "neither curl nor wget")
		}
	})
}

func TestTheScriptAvoidsADirectoryWithNoexec(t *testing.T) {
	onHosts(t, func(h *host) {
		unshare := need(h.T, "unshare") + " --map-root-user --mount "
		mount := need(h.T, "mount") + ` -t tmpfs -o noexec none "$TMPDIR"`
		if r := h.sh(unshare + mount); r.code != 0 {
			testenv.Lacks(h, "the right to mount: %s", r.out)
		}
		h.wantCall(h.sh(unshare+`sh -c '`+mount+` && sh "a release/install.sh"'`), installCall)
	})
}

func TestTheScriptReportsMisuseAndTheFailureOfTheProgram(t *testing.T) {
	onHosts(t, func(h *host) {
		h.wantRefusal(h.install("--help"), 0, "usage:")
		h.wantRefusal(h.install("--form", "x"), 2, "there is no option --form")
		h.wantRefusal(h.install("--from"), 2, "--from needs a value")
		h.env = append(h.env, "STATUS=3")
		if r := h.install(); r.code != 3 {
			h.Errorf("got exit code %d, want that of the program, 3", r.code)
		}
	})
}
