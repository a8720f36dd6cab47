package imagetrust

import (
	"testing"

	"github.com/distribution/reference"

	"github.com/skep-project/skep/internal/imagetrust/imagetrusttest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func FuzzParsePattern(f *testing.F) {
	for _, text := range []string{"*", "nginx", "docker.io/*", "localhost/*", "example.com:5000/shop/*", "web:1@" + someDigest} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		pattern, err := ParsePattern(text)
		if again, _ := ParsePattern(pattern); err == nil && again != pattern {
			t.Errorf("%q becomes %q, and then %q", text, pattern, again)
		}
	})
}

func FuzzDecodeKey(f *testing.F) {
	for _, name := range []string{"p256", "p384", "rsa", "ed25519"} {
		f.Add(imagetrusttest.Key(f, name), []byte("signature"))
	}
	f.Fuzz(func(t *testing.T, file, signature []byte) {
		key, err := DecodeKey(file)
		if err != nil {
			return
		}
		verifies(key, file, signature) // must not panic
		if _, err := Add(nil, &modelv1.ImageRule{Pattern: "*", Signers: []*modelv1.ImageSigner{{Name: "key", PublicKey: key}}}); err != nil {
			t.Errorf("the managers refuse a key that ctl accepts: %v", err)
		}
	})
}

func FuzzSignature(f *testing.F) {
	f.Add([]byte(`{"critical":{"type":"cosign container image signature","image":{"docker-manifest-digest":"`+someDigest+`"}}}`), "AAAA")
	f.Add([]byte(`{"dsseEnvelope":{"payload":"e30=","payloadType":"application/vnd.in-toto+json","signatures":[{"sig":"AAAA"}]}}`), "")
	trust, image := trustOf(f, rule(f, "*", "p256", "p384", "rsa", "ed25519")), named(f, "web@"+someDigest).(reference.Canonical)
	f.Fuzz(func(t *testing.T, content []byte, detached string) {
		checkSimpleSigning(content, someDigest, Approves) // must not panic for the text of a signer
		checkStatement(content, someDigest, Approves)
		Signature{Content: content}.HasCertificate()
		if proof, _ := Prove(trust, image, []Signature{{Content: content, Detached: detached}}); len(proof.GetSignedBy()) > 0 {
			t.Errorf("%q with %q counts as a signature", content, detached)
		}
	})
}
