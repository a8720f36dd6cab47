// Package verifier runs skep-verify, which verifies the signatures of identities. Its source is in tools/verify.
//
// Package imagetrust compares the results with the rules and the image.
//
// Invariants: if this process is root, the program has no network and sees no other process. The program itself gives up its
// files and its privileges.
package verifier

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/bundle"
	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/internal/subprocess"
)

// Program is the name of the file.
const Program = "skep-verify"

const (
	// timeout limits one run. After it, no signature of the image counts as that of an identity.
	timeout = 5 * time.Second
	// maxRuns limits the runs at the same time. Further ones wait.
	maxRuns = 2
	// maxOutput has room for the longest result of each signature.
	maxOutput = imagetrust.MaxSignatures * (32 << 10)
)

// A Verifier starts the program for each image.
type Verifier struct {
	bundleDirs []string
	runs       chan struct{}
}

// New returns a Verifier. It uses the program in the one file, for which bundleDirs are the places ([bundle.Parents]), or else
// that beside this program or in PATH.
func New(bundleDirs []string) *Verifier {
	return &Verifier{bundleDirs, make(chan struct{}, maxRuns)}
}

// The messages are those of tools/verify/main.go.
type (
	request struct {
		Root       []byte
		Signatures []imagetrust.Signature
	}
	response struct {
		RootFault string
		Results   []imagetrust.Verification
	}
)

// Verify sets the Verification of each signature that has a certificate. root is a trusted_root.json; empty means that of the
// public Sigstore. An unusable root is an invalid argument, also without signatures.
func (v *Verifier) Verify(ctx context.Context, root []byte, signatures []imagetrust.Signature) error {
	req, positions := request{Root: root}, []int{}
	for i, s := range signatures {
		if s.HasCertificate() {
			req.Signatures, positions = append(req.Signatures, s), append(positions, i)
		}
	}
	resp, err := v.run(ctx, req)
	switch {
	case err != nil:
		return fmt.Errorf("%s: %w", Program, err)
	case resp.RootFault != "":
		return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf("the root of Sigstore is unusable: %q", resp.RootFault))
	case len(resp.Results) != len(positions):
		return fmt.Errorf("%s: %d results for %d signatures", Program, len(resp.Results), len(positions))
	}
	for i, at := range positions {
		signatures[at].Verification = &resp.Results[i]
	}
	return nil
}

func (v *Verifier) run(ctx context.Context, req request) (resp response, err error) {
	select {
	case v.runs <- struct{}{}:
		defer func() { <-v.runs }()
	case <-ctx.Done():
		return resp, errors.New("the leader is busy with the signatures of other images")
	}
	path, err := bundle.Find(Program, v.bundleDirs)
	if err != nil {
		return resp, err
	}
	input, err := json.Marshal(req)
	if err != nil {
		return resp, err
	}
	out, err := subprocess.Run(ctx, subprocess.Program{Args: []string{path}, Stdin: string(input), Timeout: timeout, MaxOutput: maxOutput, Isolated: os.Geteuid() == 0})
	if err != nil {
		return resp, fmt.Errorf("%w%s", err, subprocess.LastLine(out.Stderr).Suffix())
	}
	err = json.Unmarshal(out.Stdout, &resp)
	return resp, err
}
