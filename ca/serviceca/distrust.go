package serviceca

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The trust anchor of a supplied intermediate CA is its root. A stolen intermediate key can therefore issue valid certificates
// whenever that root is in the trust bundle.

// distrustedCAs returns ServiceCA.distrusted after a rotation.
func distrustedCAs(old *modelv1.ServiceCA, r Rotation) []*modelv1.ServiceKey {
	all := slices.Clone(old.GetDistrusted())
	for _, k := range old.GetRoots() {
		if r.Immediate && k.GetGiven() {
			all = append(all, &modelv1.ServiceKey{Public: k.GetPublic(), Chain: k.GetChain()})
		}
	}
	return slices.DeleteFunc(all, func(k *modelv1.ServiceKey) bool { own, _ := endsOfChain(k); return own.NotAfter.Before(r.At) })
}

// endsOfChain returns the certificate of a supplied CA and its root, which GivenKeys has parsed before.
func endsOfChain(k *modelv1.ServiceKey) (own, root *x509.Certificate) {
	all, err := x509.ParseCertificates(slices.Concat(slices.Concat(k.GetChain()...), k.GetPublic()))
	if err != nil || len(all) == 0 {
		return &x509.Certificate{}, &x509.Certificate{}
	}
	return all[0], all[len(all)-1]
}

// checkRoot returns an error if next would bring back the trust in a distrusted CA. A root can have several certificates.
func checkRoot(next *modelv1.ServiceKey, distrusted []*modelv1.ServiceKey) error {
	_, nextRoot := endsOfChain(next)
	for _, k := range distrusted {
		if own, root := endsOfChain(k); bytes.Equal(root.RawSubjectPublicKeyInfo, nextRoot.RawSubjectPublicKeyInfo) {
			return fmt.Errorf("with the root %q, the services would trust %q, which counts as stolen and is valid until %s; use another root, or --now without --ca-cert",
				root.Subject, own.Subject, own.NotAfter.UTC().Format(time.DateOnly))
		}
	}
	return nil
}
