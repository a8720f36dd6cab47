package main

import (
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"testing"
)

var update = flag.Bool("update", false, "write the signatures of package imagetrusttest again")

// recordingFile lets the tests of Skep's module use the virtual Sigstore without its libraries. Signatures do not expire.
const recordingFile = "../../internal/imagetrust/imagetrusttest/testdata/keyless.json"

// A recording has the manifest of one image, and its signatures by the name of a repository.
type recording struct {
	Root, Image string
	Signatures  map[string]signature
}

func record() recording {
	const image = `{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","config":{"mediaType":"application/vnd.oci.image.config.v1+json",` +
		`"size":2,"digest":"sha256:44136fa355b3678a1146ad16f7e8649e94fb4fc21fe77e8310c060f61caaff8a"},"layers":[]}`
	s, digest := newSigstore(), fmt.Sprintf("%x", sha256.Sum256([]byte(image)))
	branch, caller := release, release
	branch.Identity, branch.Ref = release.Source+"/.github/workflows/release.yml@refs/heads/test", "refs/heads/test"
	caller.Source = "https://github.com/other/app"
	approval := statementOf(digest, signPredicate)
	return recording{string(s.trustedRoot(nil)), image, map[string]signature{
		"ci-v2": s.cosign2(release, payloadOf(digest)), "ci-v3": s.cosign3(release, approval),
		"ci-provenance": s.cosign3(release, statementOf(digest, "https://slsa.dev/provenance/v1")),
		"ci-scanned":    s.cosign3(release, statementOf(digest, "https://cosign.sigstore.dev/attestation/vuln/v1")),
		"ci-branch":     s.cosign3(branch, approval), "ci-caller": s.cosign3(caller, approval), "person": s.cosign2(person, payloadOf(digest)),
		"ci-v2-copied": s.cosign2(release, payload), "ci-v3-copied": s.cosign3(release, statement),
		"ci-other-root": newSigstore().cosign3(release, approval),
	}}
}

func TestTheRecordedSignaturesAreStillValid(t *testing.T) {
	if *update {
		if err := os.WriteFile(recordingFile, append(must(json.MarshalIndent(record(), "", "\t")), '\n'), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	var r recording
	if err := json.Unmarshal(must(os.ReadFile(recordingFile)), &r); err != nil {
		t.Fatal(err)
	}
	for name := range record().Signatures {
		if got := ask(t, []byte(r.Root), r.Signatures[name]).Results[0]; (got.Fault != "") != (name == "ci-other-root") {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}
