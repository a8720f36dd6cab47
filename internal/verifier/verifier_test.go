package verifier

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"

	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/internal/imagetrust/imagetrusttest"
	"github.com/skep-project/skep/internal/testenv"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// useProgram puts the real program into PATH, and returns its path.
func useProgram(t *testing.T) string {
	t.Helper()
	path, err := filepath.Abs("../../bin/" + Program)
	must(t, err)
	testenv.Need(t, testenv.Requirement(path)) // of "make runtime"
	t.Setenv("PATH", filepath.Dir(path))
	return path
}

// useScript replaces the program.
func useScript(t *testing.T, script string) {
	t.Helper()
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, Program), []byte("#!/bin/sh\n"+script), 0o700))
	t.Setenv("PATH", dir)
}

func TestOnlyTheApprovalOfTheVeryImageByTheIdentityCounts(t *testing.T) {
	useProgram(t)
	const tags = "https://github.com/example/shop/.github/workflows/release.yml@refs/tags/*"
	k := imagetrusttest.ReadKeyless(t)
	trust, err := imagetrust.Add(imagetrust.WithRoot(nil, []byte(k.Root)),
		&modelv1.ImageRule{Pattern: "*", Signers: []*modelv1.ImageSigner{{Issuer: "https://token.actions.githubusercontent.com", Identity: tags}}})
	must(t, err)
	named, err := reference.ParseNormalizedNamed("web@" + digest.FromString(k.Image).String())
	must(t, err)
	for repository, want := range map[string]string{
		"ci-v2": "signed by " + tags, "ci-v3": "signed by " + tags, "ci-provenance": "signed by " + tags,
		"ci-scanned": "1 only an attestation", "ci-v2-copied": "1 of another image", "ci-v3-copied": "1 of another image",
		"ci-branch": `release.yml@refs/heads/test" of the issuer`, "ci-caller": `with the source "https://github.com/other/app@refs/tags/v1"`,
		"person": `"release@example.com" of the issuer "https://login.example.com"`, "ci-other-root": "1 not valid for the root of Sigstore",
	} {
		s := k.Signatures[repository]
		signatures := []imagetrust.Signature{{Flaw: imagetrust.TooLarge}, {Content: s.Content, Detached: s.Detached, Certificate: s.Certificate, LogEntry: s.LogEntry}}
		must(t, New(nil).Verify(t.Context(), trust.GetSigstoreRoot(), signatures))
		proof, got := imagetrust.Prove(trust, named.(reference.Canonical), signatures)
		if v := imagetrust.Judge(trust, named, []*modelv1.ImageProof{proof}); v.Fault == imagetrust.Trusted {
			got = v.Reason
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", repository, got, want)
		}
	}
}

func TestAnUnusableRootIsAnInvalidArgument(t *testing.T) {
	useProgram(t)
	must(t, New(nil).Verify(t.Context(), nil, nil))
	if err := New(nil).Verify(t.Context(), []byte("{}"), nil); !errdefs.IsInvalidArgument(err) {
		t.Errorf("got %v", err)
	}
}

func TestAFailureOfTheProgramVerifiesNothing(t *testing.T) {
	for script, want := range map[string]string{
		"echo out of memory >&2; exit 2": `exit status 2: error output "out of memory"`, "echo '{}'": "0 results for 1 signatures", "echo text": "invalid character", "": "neither in",
	} {
		if useScript(t, script); script == "" {
			t.Setenv("PATH", "")
		}
		signatures := []imagetrust.Signature{{Detached: "AAAA", Certificate: "any"}}
		if err := New(nil).Verify(t.Context(), nil, signatures); err == nil || !strings.Contains(err.Error(), want) || signatures[0].Verification != nil {
			t.Errorf("%q: got %v, want %q", script, err, want)
		}
	}
}

func TestTheProgramHasNoNetworkAndSeesNoOtherProcess(t *testing.T) {
	testenv.Need(t, testenv.Root)
	useScript(t, `echo "$$ $(/bin/readlink /proc/self/ns/net)" >&2; exit 1`)
	own, err := os.Readlink("/proc/self/ns/net")
	must(t, err)
	if err := New(nil).Verify(t.Context(), nil, nil); err == nil || !strings.Contains(err.Error(), `"1 net:[`) || strings.Contains(err.Error(), own) {
		t.Errorf("got %v, want process 1 in another namespace than %s", err, own)
	}
}

func TestTheProgramReadsItsInputWithoutPrivilegesAndFiles(t *testing.T) {
	testenv.Need(t, testenv.Root)
	cmd := exec.CommandContext(t.Context(), useProgram(t))
	input, err := cmd.StdinPipe()
	must(t, errors.Join(err, cmd.Start()))
	_, err = input.Write(bytes.Repeat([]byte(" "), 2<<20)) // more than a pipe holds, so the program has begun to read
	must(t, err)
	proc := fmt.Sprint("/proc/", cmd.Process.Pid)
	status, err := os.ReadFile(proc + "/status")
	must(t, err)
	for _, want := range []string{"Uid:\t65534\t65534\t65534\t65534\n", "Gid:\t65534\t65534\t65534\t65534\n", "CapPrm:\t0000000000000000\n"} {
		if !bytes.Contains(status, []byte(want)) {
			t.Errorf("want %q in\n%s", want, status)
		}
	}
	if root, err := os.Readlink(proc + "/root"); root != proc+"/fdinfo" {
		t.Errorf("its root directory is %s, %v", root, err)
	}
	_, err = input.Write([]byte("{}"))
	must(t, errors.Join(err, cmd.Wait()))
}
