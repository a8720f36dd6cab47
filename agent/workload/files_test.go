package workload

import (
	"bytes"
	"testing"
	"time"

	"github.com/skep-project/skep/ca/serviceca"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

func TestOnlyTheFullChainHasTheIntermediatesOfACompany(t *testing.T) {
	t.Parallel()
	leaf, company := []byte("leaf"), []byte("company")
	s := &workloadv1.TaskState{Current: &workloadv1.Credential{Certificate: &workloadv1.Certificate{Chain: [][]byte{leaf}, OutsideChain: [][]byte{company}}}}
	got := map[string][]byte{}
	for _, f := range filesOf(s, time.Time{}) {
		got[f.name] = f.data
	}
	for name, want := range map[string][][]byte{"tls.crt": {leaf}, "fullchain.crt": {leaf, company}} {
		if !bytes.Equal(got[name], serviceca.PEM("CERTIFICATE", want...)) {
			t.Errorf("%s has %s, want %q", name, got[name], want)
		}
	}
}
