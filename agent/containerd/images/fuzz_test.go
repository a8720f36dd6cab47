package images

import (
	"bytes"
	"strings"
	"testing"
)

// FuzzHelperAnswer checks that an answer that cannot be used is not quoted.
func FuzzHelperAnswer(f *testing.F) {
	f.Add([]byte(`{"ServerURL":"r.test","Username":"bee","Secret":"honey"}`))
	f.Add([]byte("\ufeff{\"username\":\"<token>\",\"secret\":\"honey\"}\r\n"))
	f.Add([]byte(`{"Username":"bee","Secret":5}`))
	f.Add([]byte("honey"))
	f.Fuzz(func(t *testing.T, data []byte) {
		user, secret, err := parseHelperAnswer(bytes.Clone(data))
		switch {
		case user == tokenUser || user != "" && secret.IsZero():
			t.Errorf("answer %q: user %q with a secret of %d bytes", data, user, secret.Len())
		case err != nil && (!secret.IsZero() || err != errHelperAnswer): //nolint:errorlint // exactly this error quotes nothing
			t.Errorf("answer %q: %v and a secret of %d bytes", data, err, secret.Len())
		}
	})
}

// FuzzArchiveIndex checks that no archive gives an image the name of another digest.
func FuzzArchiveIndex(f *testing.F) {
	f.Add([]byte(`{"manifests":[{"digest":"sha256:1","annotations":{"io.containerd.image.name":"app"}}]}`))
	f.Add([]byte(`{"manifests":[{"platform":{"os":"linux"},"annotations":{"org.opencontainers.image.ref.name":"a@sha256:` + strings.Repeat("1", 64) + `"}}]}`))
	f.Fuzz(func(t *testing.T, index []byte) {
		found, err := namedImages(index)
		if err == nil && len(found) == 0 {
			t.Error("got neither an image nor an error")
		}
		for _, img := range found {
			if _, digest, pinned := strings.Cut(img.Name, "@"); pinned && digest != img.Target.Digest.String() {
				t.Errorf("image %s has the digest %s", img.Name, img.Target.Digest)
			}
		}
	})
}
