// Command skep-verify verifies signatures that cosign has made without a key, and reports who has made them. Managers run it, so
// that the parsers of Sigstore's formats stay out of the process with the root key.
//
// It reads one request in JSON from its input, and writes one response to its output. It needs no network and no file. Package
// internal/verifier of Skep has the same messages. Package internal/imagetrust compares the results with the rules and the image.
//
// Invariant: if root starts it, it reads its input as an unprivileged user in an empty root directory.
package main

import (
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
)

type request struct {
	// Root is a trusted_root.json. Empty means that of the public Sigstore.
	Root       []byte
	Signatures []signature
}

// A signature is a Sigstore bundle in Content, or else the payload of cosign 2 with three of its annotations.
type signature struct {
	Content                         []byte
	Detached, Certificate, LogEntry string
}

type response struct {
	// RootFault is the reason why the root is unusable. Results is then empty.
	RootFault string `json:",omitempty"`
	// Results has one entry for each signature.
	Results []result
}

// A result has either a fault or the other fields. Source and Ref are the repository and the branch or tag whose pipeline has
// signed, if any.
type result struct {
	Fault                         string `json:",omitempty"`
	Issuer, Identity, Source, Ref string `json:",omitempty"`
	// Payload is the SHA-256 of the signed text.
	Payload []byte `json:",omitempty"`
}

func main() {
	log.SetFlags(0)
	if len(os.Args) > 1 {
		log.Fatal(`skep-verify takes no arguments: the managers run it for "ctl image trust"`)
	}
	if err := confine(); err != nil {
		log.Fatalf("give up privileges: %v", err)
	}
	if err := serve(os.Stdin, os.Stdout); err != nil {
		log.Fatal(err)
	}
}

func serve(in io.Reader, out io.Writer) error {
	var req request
	if err := json.NewDecoder(in).Decode(&req); err != nil {
		return fmt.Errorf("read the request: %w", err)
	}
	return json.NewEncoder(out).Encode(answer(req))
}

func answer(req request) (resp response) {
	v, err := newVerifier(req.Root)
	if err != nil {
		return response{RootFault: shorten(err)}
	}
	for _, s := range req.Signatures {
		r, err := v.verify(s)
		if err != nil {
			r = result{Fault: shorten(err)}
		}
		resp.Results = append(resp.Results, r)
	}
	return resp
}

// shorten limits an error, which can quote the input.
func shorten(err error) string { return fmt.Sprintf("%.200s", err) }
