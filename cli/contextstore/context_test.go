package contextstore

import (
	"bytes"
	"crypto/ecdsa"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/internal/id"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var startTime = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

// swarm issues certificates for one user.
type swarm struct {
	t    testing.TB
	is   *issue.Issuer
	user ca.UserProfile
}

func newSwarm(t testing.TB) *swarm {
	t.Helper()
	s := &swarm{t: t, user: ca.UserProfile{Cluster: id.New(), User: id.New(), Name: "alice", Lifetime: time.Hour}}
	root, key, err := issue.NewRoot(s.user.Cluster, startTime)
	if err != nil {
		t.Fatal(err)
	}
	if s.is, err = issue.New([][]byte{root}, key); err != nil {
		t.Fatal(err)
	}
	return s
}

// issue returns the next certificate for key.
func (s *swarm) issue(key *ecdsa.PrivateKey) *controlv1.IssuedUser {
	s.t.Helper()
	s.user.Generation++
	csr, err := ca.NewCSR(key)
	if err != nil {
		s.t.Fatal(err)
	}
	pub, err := ca.ParseCSR(csr)
	if err != nil {
		s.t.Fatal(err)
	}
	record, err := s.is.PrepareUser(s.user, pub, startTime)
	if err != nil {
		s.t.Fatal(err)
	}
	chain, err := s.is.SignUser(s.user, record, csr)
	if err != nil {
		s.t.Fatal(err)
	}
	return &controlv1.IssuedUser{Cluster: s.user.Cluster.Bytes(), Chain: chain, Roots: s.is.Roots().DER(),
		User: &modelv1.User{Name: "alice", Role: modelv1.UserRole_USER_ROLE_ADMIN}, Managers: list(5, 1, "10.0.0.1:2377")}
}

func (s *swarm) context() *Context {
	s.t.Helper()
	key := newKey(s.t)
	c, err := New(s.issue(key), key, startTime)
	if err != nil {
		s.t.Fatal(err)
	}
	return c
}

func newKey(t testing.TB) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func list(index uint64, history byte, addresses ...string) *cav1.ManagerList {
	l := &cav1.ManagerList{Index: index, History: id.ID{history}.Bytes()}
	for i, a := range addresses {
		l.Managers = append(l.Managers, &cav1.Manager{Node: id.ID{byte(i + 1)}.Bytes(), Address: a, Keys: [][]byte{make([]byte, 32)}})
	}
	return l
}

func response(l *cav1.ManagerList) *controlv1.ListManagersResponse {
	return &controlv1.ListManagersResponse{Managers: l}
}

// open returns a store in a temporary directory.
func open(t testing.TB) *Store {
	t.Helper()
	dir := t.TempDir()
	return Open(func(name string) string { return map[string]string{"XDG_CONFIG_HOME": dir, "HOME": "/nowhere"}[name] })
}

func checkEqual(t *testing.T, got, want *Context) {
	t.Helper()
	if got.Credential.Identity != want.Credential.Identity || got.Role != want.Role || !got.ListedAt.Equal(want.ListedAt) ||
		got.Last != want.Last || !proto.Equal(got.Managers, want.Managers) || !got.key.Equal(want.key) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestContextRoundTrip(t *testing.T) {
	t.Parallel()
	want := newSwarm(t).context()
	want.Last = "10.0.0.1:2377"
	data, err := want.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	got, err := Parse(data)
	if err != nil {
		t.Fatal(err)
	}
	checkEqual(t, got, want)
}

func TestParseErrorsDoNotContainKey(t *testing.T) {
	t.Parallel()
	data, err := newSwarm(t).context().Marshal()
	if err != nil {
		t.Fatal(err)
	}
	other, err := newSwarm(t).context().Marshal()
	if err != nil {
		t.Fatal(err)
	}
	field := func(data []byte, name string) string {
		_, rest, _ := strings.Cut(string(data), `"`+name+`": "`)
		value, _, _ := strings.Cut(rest, `"`)
		return value
	}
	for name, bad := range map[string]string{
		"nothing":             "",
		"a token":             "SWMTKN-1-x-y",
		"a later format":      strings.Replace(string(data), `"format": 1`, `"format": 2`, 1),
		"another's key":       strings.Replace(string(data), field(data, "key"), field(other, "key"), 1),
		"no roots":            strings.Replace(string(data), field(data, "roots"), "", 1),
		"no key":              strings.Replace(string(data), field(data, "key"), "", 1),
		"a key for a cert":    strings.Replace(string(data), field(data, "certificate"), field(data, "key"), 1),
		"half of it":          string(data[:len(data)/2]),
		"a key of 3 bytes":    strings.Replace(string(data), strings.Repeat("00", 32), "000000", 1),
		"more than the limit": string(data) + strings.Repeat(" ", MaxBytes),
	} {
		_, err := Parse([]byte(bad))
		if err == nil {
			t.Errorf("%s: accepted, want an error", name)
			continue
		}
		if strings.Contains(err.Error(), field(data, "key")[40:60]) {
			t.Errorf("%s: the error quotes the key: %v", name, err)
		}
	}
}

func TestOnlyNewerManagersAreAccepted(t *testing.T) {
	t.Parallel()
	base := newSwarm(t).context() // index 5 of history 1
	for _, tt := range []struct {
		name    string
		list    *cav1.ManagerList
		certain bool
		taken   bool
	}{
		{"a later one", list(6, 1, "b:1"), false, true},
		{"an earlier one", list(4, 1, "b:1"), true, false},
		{"the same index", list(5, 1, "b:1"), true, false},
		{"a later index of the same managers", list(9, 1, "10.0.0.1:2377"), true, false},
		{"another history, out of contact", list(9, 2, "b:1"), false, false},
		{"another history, in contact", list(2, 2, "b:1"), true, true},
		{"an empty list", list(9, 1), true, false},
	} {
		next, changed := base.WithManagers(response(tt.list), "", tt.certain, startTime.Add(time.Minute))
		if got := next.Managers == tt.list; got != tt.taken || changed != tt.taken || tt.taken != next.ListedAt.After(startTime) {
			t.Errorf("%s: taken %v, changed %v", tt.name, got, changed)
		}
		if base.Managers.GetIndex() != 5 {
			t.Fatal("the context itself was changed")
		}
	}
	if next, changed := base.WithManagers(response(list(1, 1, "x:1")), "10.0.0.1:2377", true, startTime); !changed || next.Last != "10.0.0.1:2377" {
		t.Error("the address of the manager that answered last was not stored")
	}
	// New roots are accepted during a rotation although the managers are the same. Older
	// roots are not, nor roots from a manager without contact to the quorum.
	next, key := newSwarm(t).is.Roots().DER()[0], base.Credential.Roots.DER()[0]
	both := response(list(6, 1, "10.0.0.1:2377"))
	both.Roots = [][]byte{next, key}
	if got, changed := base.WithManagers(both, "", true, startTime); !changed || len(got.Credential.Roots.DER()) != 2 {
		t.Error("the next root was not accepted")
	} else if back, changed := got.WithManagers(response(list(5, 1, "10.0.0.1:2377")), "", true, startTime); changed || len(back.Credential.Roots.DER()) != 2 {
		t.Error("older roots were accepted")
	}
	if _, changed := base.WithManagers(both, "", false, startTime); changed {
		t.Error("the next root was accepted from a manager without contact to the quorum")
	}
	// After a rotation, the context keeps its certificate, and trusts only the new root.
	resp := response(list(7, 1, "b:1"))
	resp.Roots = [][]byte{next}
	rotated, _ := base.WithManagers(resp, "", true, startTime)
	data, err := rotated.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	if got, err := Parse(data); err != nil || got.Credential.Identity != base.Credential.Identity || !slices.EqualFunc(got.Credential.Roots.DER(), resp.GetRoots(), bytes.Equal) {
		t.Errorf("the stored context after a rotation: %v, want the same certificate and only the new root", err)
	}
}

func TestStore(t *testing.T) {
	t.Parallel()
	s, want := open(t), newSwarm(t).context()
	if names, err := s.List(); err != nil || len(names) != 0 {
		t.Fatalf("empty store: got contexts %v, %v", names, err)
	}
	if now, err := s.Current(); err != nil || now != Default {
		t.Fatalf("empty store: got current context %q, %v", now, err)
	}
	if _, err := os.Stat(s.path); !errors.Is(err, fs.ErrNotExist) {
		t.Error("reading created the directory")
	}
	if err := errors.Join(s.Add("prod", want), s.Add("test", want), s.Use("prod")); err != nil {
		t.Fatal(err)
	}
	if err := s.Add("prod", want); !errors.Is(err, fs.ErrExist) {
		t.Errorf("add an existing name: got %v, want fs.ErrExist", err)
	}
	got, err := s.Get("prod")
	if err != nil {
		t.Fatal(err)
	}
	checkEqual(t, got, want)
	if info, err := os.Stat(filepath.Join(s.path, "prod.json")); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the file is %v, %v", info.Mode(), err)
	}
	if info, err := os.Stat(s.path); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("the directory is %v, %v", info.Mode(), err)
	}
	names, err := s.List()
	now, cerr := s.Current()
	if !slices.Equal(names, []string{"prod", "test"}) || now != "prod" || err != nil || cerr != nil {
		t.Errorf("got contexts %q, %v, and current context %q, %v", names, err, now, cerr)
	}
	if err := s.Remove("prod"); err != nil {
		t.Fatal(err)
	}
	if now, err := s.Current(); now != Default || err != nil {
		t.Errorf("after removing the current context: got current context %q, %v", now, err)
	}
	for _, err := range []error{s.Remove("prod"), s.Use("prod")} {
		if !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("removed context: got %v, want fs.ErrNotExist", err)
		}
	}
}

func TestInvalidNamesAreRefused(t *testing.T) {
	t.Parallel()
	s := open(t)
	for _, name := range []string{"", ".", "..", "../x", "a/b", ".hidden", "-x", Default, strings.Repeat("a", 101), "a b"} {
		if err := s.Add(name, newSwarm(t).context()); err == nil {
			t.Errorf("%q: accepted, want an error", name)
		}
	}
}

func TestUpdateKeepsNewerManagers(t *testing.T) {
	t.Parallel()
	s, c := open(t), newSwarm(t).context()
	if err := s.Add("prod", c); err != nil {
		t.Fatal(err)
	}
	late, _ := c.WithManagers(response(list(9, 1, "c:1")), "c:1", true, startTime)
	early, _ := c.WithManagers(response(list(7, 1, "b:1")), "b:1", true, startTime)
	if err := errors.Join(s.UpdateManagers("prod", late), s.UpdateManagers("prod", early)); err != nil { // another command was faster
		t.Fatal(err)
	}
	got, err := s.Get("prod")
	if err != nil || got.Managers.GetIndex() != 9 || got.Last != "b:1" {
		t.Errorf("got managers %v, last %q, %v", got.Managers, got.Last, err)
	}
}

func TestRenewalReusesPendingKey(t *testing.T) {
	t.Parallel()
	s, w := open(t), newSwarm(t)
	c := w.context()
	if err := s.Add("prod", c); err != nil {
		t.Fatal(err)
	}
	key, err := s.PendingKey("prod")
	if err != nil {
		t.Fatal(err)
	}
	again, err := s.PendingKey("prod")
	if err != nil || !again.Equal(key) {
		t.Fatalf("the key of a pending renewal changed, %v", err)
	}
	next, err := c.Renewed(w.issue(key), key, startTime)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Replace("prod", next); err != nil {
		t.Fatal(err)
	}
	got, err := s.Get("prod")
	if err != nil || got.Credential.Identity.Generation != 2 {
		t.Errorf("got context %+v, %v; want generation 2", got, err)
	}
	if fresh, err := s.PendingKey("prod"); err != nil || fresh.Equal(key) {
		t.Errorf("the next renewal has the same key, %v", err)
	}
	// An update from a command that started earlier does not restore the previous
	// certificate.
	stale, _ := c.WithManagers(response(list(9, 1, "c:1")), "c:1", true, startTime)
	if err := s.UpdateManagers("prod", stale); err != nil {
		t.Fatal(err)
	}
	if got, err := s.Get("prod"); err != nil || got.Credential.Identity.Generation != 2 {
		t.Errorf("after an update from an older command: got %+v, %v; want generation 2", got, err)
	}
	stranger := newSwarm(t)
	if _, err := c.Renewed(stranger.issue(key), key, startTime); err == nil {
		t.Error("a certificate of another swarm was accepted as renewal")
	}
}

func FuzzParse(f *testing.F) {
	c := newSwarm(f).context()
	data, err := c.Marshal()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(data)
	f.Add([]byte(`{"format":1}`))
	f.Add([]byte(`{"format":1,"managers":{"list":[{"keys":["00"]}]}}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		c, err := Parse(data)
		if err != nil {
			return
		}
		out, err := c.Marshal()
		if err != nil {
			t.Fatal(err)
		}
		if again, err := Parse(out); err != nil || again.Credential.Identity != c.Credential.Identity || !proto.Equal(again.Managers, c.Managers) {
			t.Errorf("the context changed when it was encoded and parsed again: %v", err)
		}
	})
}
