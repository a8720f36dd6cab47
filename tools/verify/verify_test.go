package main

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"

	protobundle "github.com/sigstore/protobuf-specs/gen/pb-go/bundle/v1"
	"github.com/sigstore/sigstore-go/pkg/testing/data"
)

const (
	github        = "https://token.actions.githubusercontent.com"
	signPredicate = "https://sigstore.dev/cosign/sign/v1"
)

var (
	release = result{Issuer: github, Identity: "https://github.com/example/shop/.github/workflows/release.yml@refs/tags/v1", Source: "https://github.com/example/shop", Ref: "refs/tags/v1"}
	person  = result{Issuer: "https://login.example.com", Identity: "release@example.com"}

	someDigest         = strings.Repeat("a", 64)
	payload, statement = payloadOf(someDigest), statementOf(someDigest, signPredicate)
)

func ask(t testing.TB, root []byte, signatures ...signature) (resp response) {
	t.Helper()
	var out bytes.Buffer
	if err := serve(bytes.NewReader(must(json.Marshal(request{root, signatures}))), &out); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(out.Bytes(), &resp); err != nil {
		t.Fatal(err)
	}
	return resp
}

func signerOf(who result, signed []byte) result {
	sum := sha256.Sum256(signed)
	who.Payload = sum[:]
	return who
}

func TestASignatureOfEitherCosignNamesItsSignerAndItsPayload(t *testing.T) {
	s := newSigstore()
	got := ask(t, s.trustedRoot(nil), s.cosign2(release, payload), signature{Content: []byte("{}")}, s.cosign3(release, statement), s.cosign3(person, statement))
	if len(got.Results) != 4 || got.Results[1].Fault == "" {
		t.Fatalf("got %+v, want a fault of the second signature", got)
	}
	if want := []result{signerOf(release, payload), got.Results[1], signerOf(release, statement), signerOf(person, statement)}; !reflect.DeepEqual(got.Results, want) {
		t.Errorf("got %+v, want %+v", got.Results, want)
	}
	tiled, root := secondLogVersion(person, statement)
	if got := ask(t, root, tiled); !reflect.DeepEqual(got.Results, []result{signerOf(person, statement)}) {
		t.Errorf("with the second version of the log: got %+v", got)
	}
}

func TestTheRootOfTheReleaseAcceptsASignatureOfThePublicSigstore(t *testing.T) {
	public := signature{Content: must(data.Bundle(t, "sigstore.js@2.0.0-provenance.sigstore.json").MarshalJSON())}
	got := ask(t, nil, public, newSigstore().cosign3(release, statement)).Results
	if r := got[0]; r.Issuer != github || r.Source != "https://github.com/sigstore/sigstore-js" || r.Identity != r.Source+"/.github/workflows/release.yml@"+r.Ref || r.Ref != "refs/heads/main" {
		t.Errorf("got %+v", r)
	}
	if got[1].Fault == "" {
		t.Errorf("it accepts another Sigstore: %+v", got[1])
	}
	early := signature{Content: must(data.Bundle(t, "dsse.sigstore.json").MarshalJSON())}
	if r := ask(t, nil, early).Results[0]; r.Fault != "" || r.Issuer == github && r.Source == "" {
		t.Errorf("an early certificate: got %+v", r)
	}
}

func TestAForgedSignatureIsRefusedWithItsReason(t *testing.T) {
	s, other := newSigstore(), newSigstore()
	ownCA, ownLog, late := other, s, s
	ownCA.VirtualSigstore, ownLog.VirtualSigstore, late.delay = s.VirtualSigstore, other.VirtualSigstore, 20*time.Minute
	changed := func(change func(x *signature, second signature)) signature {
		x := s.cosign2(release, payload)
		change(&x, s.cosign2(person, payload))
		return x
	}
	leaf, signed := s.sign(release, statement)
	long := result{Issuer: github, Identity: "https://github.com/" + strings.Repeat("a", maxName)}
	for name, tt := range map[string]struct {
		signature
		want string
	}{
		"another CA, cosign 2":         {ownCA.cosign2(release, payload), "leaf certificate"},
		"another CA, cosign 3":         {ownCA.cosign3(release, statement), "leaf certificate"},
		"another log, cosign 2":        {ownLog.cosign2(release, payload), "log"},
		"another log, cosign 3":        {ownLog.cosign3(release, statement), "log"},
		"after the certificate":        {late.cosign2(release, payload), "outside certificate validity"},
		"no log, cosign 2":             {changed(func(x *signature, _ signature) { x.LogEntry = "" }), "transparency log: missing"},
		"no log, cosign 3":             {bundleOf(leaf, statement, signed, &protobundle.VerificationMaterial{}), "log"},
		"the entry of another one":     {changed(func(x *signature, y signature) { x.LogEntry = y.LogEntry }), "does not match"},
		"the certificate of another":   {changed(func(x *signature, y signature) { x.Certificate = y.Certificate }), "does not match"},
		"another payload":              {changed(func(x *signature, _ signature) { x.Content = payloadOf(strings.Repeat("b", 64)) }), "does not match"},
		"no certificate":               {changed(func(x *signature, _ signature) { x.Certificate = "text" }), "damaged"},
		"an identity beyond the limit": {s.cosign3(long, statement), "more than 1024 bytes"},
	} {
		if got := ask(t, s.trustedRoot(nil), tt.signature).Results[0]; !strings.Contains(got.Fault, tt.want) || got.Identity != "" {
			t.Errorf("%s: got %+v, want a fault with %q", name, got, tt.want)
		}
	}
}

func TestARootWithACertificateLogDemandsItsTimestamp(t *testing.T) {
	s := newSigstore()
	if got := ask(t, s.trustedRoot(s.CTLogs()), s.cosign3(release, statement)).Results[0]; !strings.Contains(got.Fault, "signed certificate timestamp") {
		t.Errorf("got %+v", got)
	}
}

func TestARootNeedsACAAndALog(t *testing.T) {
	for root, want := range map[string]string{
		"text": "syntax error", "{}": "media type", `{"mediaType":"application/vnd.dev.sigstore.trustedroot+json;version=0.1"}`: "want a certificate authority",
	} {
		if got := ask(t, []byte(root), signature{}); !strings.Contains(got.RootFault, want) || got.Results != nil {
			t.Errorf("%s: got %+v, want a fault with %q", root, got, want)
		}
	}
}

func FuzzVerify(f *testing.F) {
	s := newSigstore()
	for _, x := range []signature{s.cosign2(release, payload), s.cosign3(release, statement)} {
		f.Add(x.Content, x.Detached, x.Certificate, x.LogEntry)
	}
	v := must(newVerifier(s.trustedRoot(nil)))
	f.Fuzz(func(t *testing.T, content []byte, detached, certificate, entry string) {
		got, err := v.verify(signature{content, detached, certificate, entry})
		if err == nil && !reflect.DeepEqual(got, signerOf(release, payload)) && !reflect.DeepEqual(got, signerOf(release, statement)) {
			t.Errorf("it accepts %+v, which nothing has signed", got)
		}
	})
}
