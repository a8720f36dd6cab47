package main

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"

	protobundle "github.com/sigstore/protobuf-specs/gen/pb-go/bundle/v1"
	protocommon "github.com/sigstore/protobuf-specs/gen/pb-go/common/v1"
	protorekor "github.com/sigstore/protobuf-specs/gen/pb-go/rekor/v1"
	"github.com/sigstore/sigstore-go/pkg/bundle"
)

// firstBundleType is the only version of bundles in which the promise of a log is enough. cosign 2 stores no proof.
const firstBundleType = "application/vnd.dev.sigstore.bundle+json;version=0.1"

// A logEntry is the annotation dev.sigstore.cosign/bundle.
//
// Source: specs/SIGNATURE_SPEC.md of cosign.
type logEntry struct {
	SignedEntryTimestamp []byte
	Payload              struct {
		Body           []byte `json:"body"`
		IntegratedTime int64  `json:"integratedTime"`
		LogIndex       int64  `json:"logIndex"`
		LogID          string `json:"logID"`
	}
}

// bundleOfCosign2 puts the annotations of a signature into a bundle. It verifies nothing.
func bundleOfCosign2(s signature) (*bundle.Bundle, error) {
	leaf, _ := pem.Decode([]byte(s.Certificate))
	detached, err := base64.StdEncoding.DecodeString(s.Detached)
	if leaf == nil || err != nil {
		return nil, errors.New("its certificate or its signature is damaged")
	}
	entry, err := parseLogEntry(s.LogEntry)
	if err != nil {
		return nil, fmt.Errorf("its entry of the transparency log: %w", err)
	}
	sum := sha256.Sum256(s.Content)
	return bundle.NewBundle(&protobundle.Bundle{
		MediaType: firstBundleType,
		VerificationMaterial: &protobundle.VerificationMaterial{
			Content: &protobundle.VerificationMaterial_X509CertificateChain{
				X509CertificateChain: &protocommon.X509CertificateChain{Certificates: []*protocommon.X509Certificate{{RawBytes: leaf.Bytes}}},
			},
			TlogEntries: []*protorekor.TransparencyLogEntry{entry},
		},
		Content: &protobundle.Bundle_MessageSignature{MessageSignature: &protocommon.MessageSignature{
			MessageDigest: &protocommon.HashOutput{Algorithm: protocommon.HashAlgorithm_SHA2_256, Digest: sum[:]}, Signature: detached,
		}},
	})
}

func parseLogEntry(text string) (*protorekor.TransparencyLogEntry, error) {
	if text == "" {
		return nil, errors.New("missing")
	}
	var e logEntry
	if err := json.Unmarshal([]byte(text), &e); err != nil {
		return nil, err
	}
	logID, err := hex.DecodeString(e.Payload.LogID)
	return &protorekor.TransparencyLogEntry{
		LogIndex: e.Payload.LogIndex, LogId: &protocommon.LogId{KeyId: logID}, IntegratedTime: e.Payload.IntegratedTime,
		KindVersion:      &protorekor.KindVersion{Kind: "hashedrekord", Version: "0.0.1"},
		InclusionPromise: &protorekor.InclusionPromise{SignedEntryTimestamp: e.SignedEntryTimestamp}, CanonicalizedBody: e.Payload.Body,
	}, err
}
