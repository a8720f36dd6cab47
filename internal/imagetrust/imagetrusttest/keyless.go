package imagetrusttest

import (
	_ "embed"
	"encoding/json"
	"fmt"
	"testing"

	"github.com/opencontainers/go-digest"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
)

// keylessRecording is from sigstore-go's virtual CA. In tools/verify, record_test.go says who has signed each repository, and
// "go test -update" writes the file again.
//
//go:embed testdata/keyless.json
var keylessRecording []byte

// A KeylessSignature is a bundle in Content, or a payload of cosign 2 with its annotations.
type KeylessSignature struct {
	Content                         []byte
	Detached, Certificate, LogEntry string
}

// Keyless has signatures of identities.
type Keyless struct {
	// Root is their trusted_root.json.
	Root string
	// Image is the manifest that all their repositories have.
	Image string
	// Signatures has one for each repository.
	Signatures map[string]KeylessSignature
}

// ReadKeyless returns the recorded signatures of identities.
func ReadKeyless(t testing.TB) (k Keyless) {
	t.Helper()
	if err := json.Unmarshal(keylessRecording, &k); err != nil {
		t.Fatal(err)
	}
	return k
}

// addKeyless stores the signatures of identities where cosign would.
func (r *Registry) addKeyless(referrersAPI bool) {
	k := ReadKeyless(r.t)
	image := describe(imagespec.MediaTypeImageManifest, []byte(k.Image))
	tag := "sha256-" + image.Digest.Encoded()
	for repository, s := range k.Signatures {
		r.PutManifest(repository, "1", image.MediaType, []byte(k.Image))
		r.PutBlob(repository, imagespec.DescriptorEmptyJSON.Data)
		r.PutBlob(repository, s.Content)
		layer := describe("application/vnd.dev.sigstore.bundle.v0.3+json", s.Content)
		if s.Detached != "" {
			layer.MediaType, layer.Annotations = "application/vnd.dev.cosign.simplesigning.v1+json", map[string]string{
				"dev.cosignproject.cosign/signature": s.Detached, "dev.sigstore.cosign/certificate": s.Certificate, "dev.sigstore.cosign/bundle": s.LogEntry,
			}
			r.PutManifest(repository, tag+".sig", image.MediaType, r.manifestOf(layer, nil))
			continue
		}
		manifest := r.manifestOf(layer, &image)
		referrer := describe(image.MediaType, manifest)
		if r.PutManifest(repository, referrer.Digest.String(), image.MediaType, manifest); !referrersAPI {
			r.PutManifest(repository, tag, imagespec.MediaTypeImageIndex,
				fmt.Appendf(nil, `{"schemaVersion":2,"mediaType":%q,"manifests":[%s]}`, imagespec.MediaTypeImageIndex, r.marshal(referrer)))
		}
	}
}

func describe(mediaType string, content []byte) imagespec.Descriptor {
	return imagespec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(content), Size: int64(len(content))}
}

func (r *Registry) manifestOf(layer imagespec.Descriptor, subject *imagespec.Descriptor) []byte {
	m := imagespec.Manifest{MediaType: imagespec.MediaTypeImageManifest, Config: imagespec.DescriptorEmptyJSON, Layers: []imagespec.Descriptor{layer}, Subject: subject}
	m.SchemaVersion = 2
	return r.marshal(m)
}

func (r *Registry) marshal(value any) []byte {
	text, err := json.Marshal(value)
	if err != nil {
		r.t.Fatal(err)
	}
	return text
}
