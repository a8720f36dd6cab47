package keystore_test

import (
	"bytes"
	"testing"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
)

func TestTheLastCertificateOfEachFormerRootIsKept(t *testing.T) {
	t.Parallel()
	s, err := open(t, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	save := func(n *keystore.Node) {
		t.Helper()
		if err := s.Save(n); err != nil {
			t.Fatal(err)
		}
	}
	check := func(when string, want []*keystore.Node) {
		t.Helper()
		got, err := s.Load()
		if err != nil || len(got.Former) != len(want) {
			t.Fatalf("%s: %+v, %v; want %d former certificates", when, got, err, len(want))
		}
		for i, f := range got.Former {
			if _, err := f.Credential(); err != nil || !f.Key.Equal(want[i].Key) || !bytes.Equal(f.Leaf, want[i].Chain[0]) {
				t.Errorf("%s: former certificate %d is another one, or unusable: %v", when, i, err)
			}
		}
	}
	cluster, node := id.New(), id.New()
	var newestFirst []*keystore.Node
	for range keystore.MaxFormer + 2 {
		key, err := ca.NewKey()
		if err != nil {
			t.Fatal(err)
		}
		n := underNewRoot(t, cluster, node, key)
		save(n)
		save(n) // as after a change of the settings
		check("after a rotation", newestFirst[:min(len(newestFirst), keystore.MaxFormer)])
		newestFirst = append([]*keystore.Node{n}, newestFirst...)
	}
	if err := s.Relock(sealed.NewUnlockKey(), 1, nil); err != nil {
		t.Fatal(err)
	}
	check("with another KEK", newestFirst[1:1+keystore.MaxFormer])
	save(newestFirst[1])
	check("after the return to a former root", append(newestFirst[:1:1], newestFirst[2:1+keystore.MaxFormer]...))
	save(newNode(t))
	check("as another node", nil)
}
