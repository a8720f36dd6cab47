package teams_test

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/distribution/reference"

	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/manager/control"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAFailureOfTheRegistryCountsOnlyWithoutAValidSignature(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	public, private, _ := ed25519.GenerateKey(nil)
	_, other, _ := ed25519.GenerateKey(nil)
	der, _ := x509.MarshalPKIXPublicKey(public)
	w.must(w.changeTrust(`add {pattern: "example.com/*", signers {name: "ci", public_key: %q}}`, der))
	for want, key := range map[string]ed25519.PrivateKey{"signed by ci": private, "it cannot be checked: away (signatures in the registry: 1 by another signer)": other} {
		cfg := w.Config(w.volumes.Call)
		cfg.ResolveImage = func(_ context.Context, image string, _ *modelv1.RegistryAuth) (string, error) {
			return pinned(image), nil
		}
		cfg.FindImage = func(_ context.Context, image reference.Canonical, _ *modelv1.RegistryAuth, _ bool) ([]imagetrust.Signature, error) {
			text := fmt.Appendf(nil, `{"critical":{"type":"cosign container image signature","image":{"docker-manifest-digest":%q}}}`, image.Digest())
			return []imagetrust.Signature{{Content: text, Detached: base64.StdEncoding.EncodeToString(ed25519.Sign(key, text))}}, errors.New("away")
		}
		s, err := control.New(cfg)
		w.must(s, err)
		resp, err := s.CheckImages(w.Ctx(), parse(t, &controlv1.CheckImagesRequest{}, `image: "example.com/web:1"`))
		if w.must(resp, err); resp.GetVerdicts()[0].GetReason() != want {
			t.Errorf("got %v, want %q", resp, want)
		}
	}
}

func TestTheHintForALoginNamesNoServiceIfThereIsNone(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.enforceShop().failure = errors.New(`log in with "docker login example.com", then "ctl service update --with-registry-auth SERVICE"`)
	resp, err := w.CheckImages(w.Ctx(), parse(t, &controlv1.CheckImagesRequest{}, `image: "example.com/shop/web:1"`))
	w.must(resp, err)
	_, err = w.service(w.Server, "web", withImage("example.com/shop/web:1"))
	for _, got := range []string{resp.GetVerdicts()[0].GetReason(), fmt.Sprint(err)} {
		if !strings.HasSuffix(got, "repeat the command with --with-registry-auth") {
			t.Errorf("got %q, want the flag of the same command", got)
		}
	}
}
