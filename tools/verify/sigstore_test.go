package main

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/secure-systems-lab/go-securesystemslib/dsse"
	protobundle "github.com/sigstore/protobuf-specs/gen/pb-go/bundle/v1"
	protocommon "github.com/sigstore/protobuf-specs/gen/pb-go/common/v1"
	protodsse "github.com/sigstore/protobuf-specs/gen/pb-go/dsse"
	protorekor "github.com/sigstore/protobuf-specs/gen/pb-go/rekor/v1"
	"github.com/sigstore/sigstore-go/pkg/fulcio/certificate"
	"github.com/sigstore/sigstore-go/pkg/root"
	"github.com/sigstore/sigstore-go/pkg/testing/ca"
	"github.com/sigstore/sigstore-go/pkg/tlog"
	"google.golang.org/protobuf/encoding/protojson"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// A sigstore is sigstore-go's virtual one. It signs the leaves itself, because those of the library have only e-mail addresses.
type sigstore struct {
	*ca.VirtualSigstore
	root, intermediate *x509.Certificate
	key                crypto.Signer
	// delay is the time from a certificate to the entry of its signature in the log.
	delay time.Duration
}

func newSigstore() sigstore {
	s := sigstore{VirtualSigstore: must(ca.NewVirtualSigstore()), delay: time.Minute}
	rootCert, rootKey, err := ca.GenerateRootCa()
	s.root = must(rootCert, err)
	intermediate, key, err := ca.GenerateFulcioIntermediate(rootCert, rootKey)
	s.intermediate, s.key = must(intermediate, err), key
	return s
}

// trustedRoot returns its trusted_root.json. The certificates are in no certificate transparency log.
func (s sigstore) trustedRoot(ctLogs map[string]*root.TransparencyLog) []byte {
	logs := s.RekorLogs()
	for name, l := range logs {
		l.ID = must(hex.DecodeString(name))
	}
	authority := &root.FulcioCertificateAuthority{Root: s.root, Intermediates: []*x509.Certificate{s.intermediate}, ValidityPeriodStart: s.root.NotBefore}
	return must(must(root.NewTrustedRoot(root.TrustedRootMediaType01, []root.CertificateAuthority{authority}, ctLogs, s.TimestampingAuthorities(), logs)).MarshalJSON())
}

// sign returns a certificate for who, and a signature of message by its key.
func (s sigstore) sign(who result, message []byte) (leaf *x509.Certificate, signature []byte) {
	leaf = &x509.Certificate{
		NotBefore: time.Now(), NotAfter: time.Now().Add(10 * time.Minute), KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageCodeSigning},
		ExtraExtensions: []pkix.Extension{extension(certificate.OIDIssuerV2, who.Issuer)},
	}
	if strings.Contains(who.Identity, "://") {
		leaf.URIs = []*url.URL{must(url.Parse(who.Identity))}
	} else {
		leaf.EmailAddresses = []string{who.Identity}
	}
	if who.Source != "" {
		leaf.ExtraExtensions = append(leaf.ExtraExtensions, extension(certificate.OIDSourceRepositoryURI, who.Source), extension(certificate.OIDSourceRepositoryRef, who.Ref))
	}
	key, sum := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)), sha256.Sum256(message)
	return must(x509.ParseCertificate(must(x509.CreateCertificate(rand.Reader, leaf, s.intermediate, key.Public(), s.key)))), must(ecdsa.SignASN1(rand.Reader, key, sum[:]))
}

func extension(id asn1.ObjectIdentifier, text string) pkix.Extension {
	return pkix.Extension{Id: id, Value: must(asn1.MarshalWithParams(text, "utf8"))}
}

// promise returns the signed promise of the log to include an entry.
func (s sigstore) promise(body []byte) (e logEntry) {
	p := &e.Payload
	p.Body, p.IntegratedTime, p.LogID = body, time.Now().Add(s.delay).Unix(), must(s.RekorLogID())
	e.SignedEntryTimestamp = must(s.RekorSignPayload(tlog.RekorPayload{Body: base64.StdEncoding.EncodeToString(body), IntegratedTime: p.IntegratedTime, LogID: p.LogID}))
	return e
}

// cosign2 signs a payload as cosign 2 does.
func (s sigstore) cosign2(who result, payload []byte) signature {
	leaf, detached := s.sign(who, payload)
	leafPEM, encode := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: leaf.Raw}), base64.StdEncoding.EncodeToString
	body := fmt.Appendf(nil, `{"apiVersion":"0.0.1","kind":"hashedrekord","spec":{"data":{"hash":{"algorithm":"sha256","value":"%x"}},"signature":{"content":%q,"publicKey":{"content":%q}}}}`,
		sha256.Sum256(payload), encode(detached), encode(leafPEM))
	return signature{Content: payload, Detached: encode(detached), Certificate: string(leafPEM), LogEntry: string(must(json.Marshal(s.promise(body))))}
}

const statementType = "application/vnd.in-toto+json"

// cosign3 signs a statement as cosign 3 does with the first version of the log.
func (s sigstore) cosign3(who result, statement []byte) signature {
	leaf, signed := s.sign(who, dsse.PAE(statementType, statement))
	encode := base64.StdEncoding.EncodeToString
	envelope := &dsse.Envelope{PayloadType: statementType, Payload: encode(statement), Signatures: []dsse.Signature{{Sig: encode(signed)}}}
	entry := must(s.GenerateTlogEntry(leaf, envelope, signed, 0, true)).TransparencyLogEntry()
	promised := s.promise(entry.GetCanonicalizedBody())
	entry.IntegratedTime, entry.InclusionPromise = promised.Payload.IntegratedTime, &protorekor.InclusionPromise{SignedEntryTimestamp: promised.SignedEntryTimestamp}
	entry.KindVersion = &protorekor.KindVersion{Kind: "dsse", Version: "0.0.1"}
	return bundleOf(leaf, statement, signed, &protobundle.VerificationMaterial{TlogEntries: []*protorekor.TransparencyLogEntry{entry}})
}

func bundleOf(leaf *x509.Certificate, statement, signed []byte, material *protobundle.VerificationMaterial) signature {
	material.Content = &protobundle.VerificationMaterial_Certificate{Certificate: &protocommon.X509Certificate{RawBytes: leaf.Raw}}
	return signature{Content: must(protojson.Marshal(&protobundle.Bundle{
		MediaType: "application/vnd.dev.sigstore.bundle.v0.3+json", VerificationMaterial: material,
		Content: &protobundle.Bundle_DsseEnvelope{DsseEnvelope: &protodsse.Envelope{Payload: statement, PayloadType: statementType, Signatures: []*protodsse.Signature{{Sig: signed}}}},
	}))}
}

// secondLogVersion returns a signature in the second version of the log, which has no times: a timestamp authority adds one. It
// also returns the root of that signature.
func secondLogVersion(who result, statement []byte) (signature, []byte) {
	s := newSigstore()
	authority := s.FulcioCertificateAuthorities()[0].(*root.FulcioCertificateAuthority)
	s.root, s.intermediate = authority.Root, authority.Intermediates[0]
	entity := must(s.AttestHashedRekordV2(who.Identity, who.Issuer, statement))
	entry := must(entity.TlogEntries())[0].TransparencyLogEntry()
	entry.IntegratedTime = 0
	return bundleOf(must(entity.VerificationContent()).Certificate(), statement, must(entity.SignatureContent()).Signature(), &protobundle.VerificationMaterial{
		TlogEntries:               []*protorekor.TransparencyLogEntry{entry},
		TimestampVerificationData: &protobundle.TimestampVerificationData{Rfc3161Timestamps: []*protocommon.RFC3161SignedTimestamp{{SignedTimestamp: must(entity.Timestamps())[0]}}},
	}), s.trustedRoot(nil)
}

func statementOf(digest, predicate string) []byte {
	return fmt.Appendf(nil, `{"_type":"https://in-toto.io/Statement/v1","subject":[{"digest":{"sha256":%q}}],"predicateType":%q,"predicate":{}}`, digest, predicate)
}

func payloadOf(digest string) []byte {
	return fmt.Appendf(nil, `{"critical":{"identity":{"docker-reference":"signed.test/keyless"},"image":{"docker-manifest-digest":"sha256:%s"},"type":"cosign container image signature"},"optional":null}`, digest)
}
