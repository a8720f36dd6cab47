package audit

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/sealed"
)

var noon = time.Date(2026, 3, 1, 12, 0, 0, 123456789, time.UTC)

// root returns a root certificate and its key.
func root(t testing.TB) ([]byte, sealed.Secret) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	tmpl := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "root"}, NotBefore: noon, NotAfter: noon.AddDate(1, 0, 0), IsCA: true, BasicConstraintsValid: true}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	pkcs8, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return der, sealed.NewSecret(pkcs8)
}

// filled returns a trail with a Begin record and n more.
func filled(n int) *Trail {
	var tr Trail
	tr.Append(Record{Index: 1, At: noon, Who: Swarm, Did: Begin, Result: Done, Cluster: "c", HistoryID: "h"})
	for i := range n {
		tr.Append(Record{Index: uint64(i + 2), At: noon.Add(time.Duration(i) * time.Second), Who: "user:alice", Did: "CreateService",
			Objects: []Object{{Kind: "service", ID: fmt.Sprint(i), Name: "web"}}, Result: Done})
	}
	return &tr
}

// export returns an export of the trail, sealed with the key.
func export(t testing.TB, tr *Trail, der []byte, key sealed.Secret) []byte {
	t.Helper()
	var out bytes.Buffer
	e := NewExport(&out, Header{Cluster: "c", History: "h", Roots: [][]byte{der}})
	for _, line := range tr.After(0) {
		e.Line(line)
	}
	s := &Seal{Cluster: "c", History: "h", Seq: tr.Last(), Hash: tr.Head(), At: noon}
	if err := errors.Join(s.Sign(ForExport, [][]byte{der}, key), e.End(s)); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

func TestRecordEncodingAndHash(t *testing.T) {
	t.Parallel()
	var tr Trail
	tr.Append(Record{Index: 7, At: noon, Who: "user:uid:0", User: "u", On: "n1", From: "10.0.0.9", Via: "n2", By: "n3", Did: "UpdateNode",
		Objects: []Object{{Kind: "node", ID: "x", Name: "dev\"01\\\x1b[2J\xff\u2028é"}}, More: 2, Request: "00ff", Result: Refused,
		Code: "denied", Reason: strings.Repeat("é", 300), Count: 3, First: noon.Add(-time.Minute)})
	for seq, line := range tr.After(0) {
		const want = `{"seq":1,"prev":"0000000000000000000000000000000000000000000000000000000000000000","index":7,"at":"2026-03-01T12:00:00.123456789Z",` +
			`"who":"user:uid:0","user":"u","on":"n1","from":"10.0.0.9","via":"n2","by":"n3","did":"UpdateNode",` +
			`"objects":[{"kind":"node","id":"x","name":"dev\"01\\\u001b[2J\ufffd\u2028é"}],"more":2,"request":"00ff","result":"refused","code":"denied","reason":"`
		if seq != 1 || !strings.HasPrefix(string(line), want) || len(line) > len(want)+400 {
			t.Errorf("record %d is\n%s\nwant\n%s…", seq, line, want)
		}
		r, err := Parse(line)
		if err != nil || r.Count != 3 || !r.First.Equal(noon.Add(-time.Minute)) || r.Objects[0].Name != "dev\"01\\\x1b[2J\ufffd\u2028é" || !json.Valid(line) {
			t.Errorf("Parse = %+v, %v; want the encoded record", r, err)
		}
		if tr.Head() != sha256.Sum256(line) {
			t.Errorf("head is %s, want the SHA-256 of the line", tr.Head())
		}
	}
}

// FuzzLine checks that arbitrary text in a record survives encoding as JSON.
func FuzzLine(f *testing.F) {
	f.Add("alice", "why\n", "a\u2029\x00")
	f.Fuzz(func(t *testing.T, who, reason, name string) {
		var tr Trail
		tr.Append(Record{Index: 1, At: noon, Who: who, Did: "X", Result: Refused, Reason: reason, Objects: []Object{{Kind: "k", ID: "i", Name: name}}})
		for _, line := range tr.After(0) {
			r, err := Parse(line)
			if err != nil || bytes.ContainsAny(line, "\n\r\x1b") || r.Who != strings.ToValidUTF8(Shorten(who), "\ufffd") && !strings.Contains(r.Who, "\ufffd") {
				t.Errorf("Parse(%q) has the caller %q, %v; want the encoded text", line, r.Who, err)
			}
		}
	})
}

func TestVerifyExport(t *testing.T) {
	t.Parallel()
	der, key := root(t)
	tr := filled(20)
	s := Seal{Cluster: "c", History: "h", Seq: tr.Last(), Hash: tr.Head(), At: noon}
	if err := s.Sign(ForTrail, [][]byte{der}, key); err != nil {
		t.Fatal(err)
	}
	tr.Append(Record{Index: 30, At: noon, Who: Swarm, Did: Checkpoint, Result: Done, Seal: &s})
	if err := tr.Check(); err != nil {
		t.Error(err)
	}
	for _, roots := range [][][]byte{nil, {der}} {
		r, err := Verify(bytes.NewReader(export(t, tr, der, key)), roots)
		if err != nil || r.First != 1 || r.Last != 22 || r.Checkpoints != 1 || r.Cluster != "c" {
			t.Errorf("Verify with given roots %v = %+v, %v; want records 1 to 22 and one checkpoint", roots != nil, r, err)
		}
	}
	var none Trail
	if r, err := Verify(bytes.NewReader(export(t, &none, der, key)), nil); err != nil || r.Last != 0 {
		t.Errorf("Verify of an empty trail = %+v, %v", r, err)
	}
	// The export does not contain the previous root, but its seal covers the checkpoints.
	other, otherKey := root(t)
	if r, err := Verify(bytes.NewReader(export(t, tr, other, otherKey)), nil); err != nil || r.Former != 1 {
		t.Errorf("Verify after a root rotation = %+v, %v; want one checkpoint of a previous root", r, err)
	}
}

func TestTruncatedTrailVerifies(t *testing.T) {
	t.Parallel()
	der, key := root(t)
	tr := filled(20)
	before := *tr
	tr.truncate(40, noon, 10, MaxBytes)
	if before.Len() != 21 || before.First() != 1 || before.Check() != nil {
		t.Errorf("the old copy has %d records from %d on: %v; want 21 from 1 on", before.Len(), before.First(), before.Check())
	}
	if tr.Len() != 11 || tr.First() != 12 || tr.Last() != 22 {
		t.Errorf("%d records from %d to %d are left, want 11 from 12 to 22", tr.Len(), tr.First(), tr.Last())
	}
	r, err := Verify(bytes.NewReader(export(t, tr, der, key)), nil)
	if err != nil || r.Dropped != 11 {
		t.Errorf("Verify = %+v, %v; want 11 dropped records", r, err)
	}
	tr.truncate(41, noon, 5, MaxBytes) // the record of the first truncation is still there and must not be used
	if r, err := Verify(bytes.NewReader(export(t, tr, der, key)), nil); err != nil || r.Dropped != tr.First()-1 {
		t.Errorf("Verify after another truncation = %+v, %v", r, err)
	}
	tr.truncate(42, noon, 100, 1)
	if r, err := Verify(bytes.NewReader(export(t, tr, der, key)), nil); err != nil || r.First != r.Last-1 {
		t.Errorf("Verify after truncation to the minimum = %+v, %v; want two records", r, err)
	}
}

func TestTrailIsLimited(t *testing.T) {
	t.Parallel()
	tr := filled(MaxRecords + 10)
	if tr.Len() > MaxRecords || tr.Len() < MaxRecords/10*9 || tr.Bytes() > MaxBytes || tr.First() == 1 {
		t.Errorf("the trail has %d records, %d bytes, from %d on; want it within the limits", tr.Len(), tr.Bytes(), tr.First())
	}
	if err := tr.Check(); err != nil {
		t.Error(err)
	}
	big := Record{Who: strings.Repeat("x", 250), Did: "Y", Reason: strings.Repeat("y", 250), Result: Done}
	for range 16 {
		big.Objects = append(big.Objects, Object{Kind: "service", ID: strings.Repeat("i", 250), Name: strings.Repeat("n", 250)})
	}
	for range 4000 {
		tr.Append(big)
	}
	if tr.Bytes() > MaxBytes || tr.Check() != nil {
		t.Errorf("with large records the trail has %d bytes: %v; want it within the limits", tr.Bytes(), tr.Check())
	}
}

func TestLoadRestoresTrail(t *testing.T) {
	t.Parallel()
	tr := filled(20)
	tr.truncate(40, noon, 10, MaxBytes)
	var again Trail
	for _, line := range tr.After(0) {
		again.Load(line)
	}
	for _, x := range []*Trail{tr, &again} {
		x.Append(Record{Index: 50, At: noon, Who: "user:bob", Did: "RemoveService", Result: Done})
	}
	if again.Head() != tr.Head() || again.First() != tr.First() || again.Last() != tr.Last() || again.Bytes() != tr.Bytes() {
		t.Errorf("the loaded trail has records %d to %d, %s; want %d to %d, %s", again.First(), again.Last(), again.Head(), tr.First(), tr.Last(), tr.Head())
	}
	var got []uint64
	for seq := range again.After(21) {
		got = append(got, seq)
	}
	if !slices.Equal(got, []uint64{22, 23}) {
		t.Errorf("records after 21 are %v, want 22 and 23", got)
	}
	if n := again.Since(noon.Add(18 * time.Second)); n != 19 {
		t.Errorf("last record before the time is %d, want 19", n)
	}
}

// TestTampering changes an export in many ways, without the CA's key.
func TestTampering(t *testing.T) {
	t.Parallel()
	der, key := root(t)
	evil, evilKey := root(t)
	tr := filled(10)
	s := Seal{Cluster: "c", History: "h", Seq: tr.Last(), Hash: tr.Head(), At: noon}
	if err := s.Sign(ForTrail, [][]byte{der}, key); err != nil {
		t.Fatal(err)
	}
	tr.Append(Record{Index: 30, At: noon, Who: Swarm, Did: Checkpoint, Result: Done, Seal: &s})
	tr.Append(Record{Index: 31, At: noon, Who: "user:bob", Did: "CreateUser", Result: Done})
	whole := strings.Split(strings.TrimSuffix(string(export(t, tr, der, key)), "\n"), "\n") // head, 1 to 13, foot
	replace := func(n int, old, now string) func([]string) []string {
		return func(l []string) []string { l[n] = strings.Replace(l[n], old, now, 1); return l }
	}
	for name, tt := range map[string]struct {
		change func([]string) []string
		want   string
	}{
		"changed word":          {replace(5, "alice", "bobby"), "line 7: record 6 does not contain the hash of record 5: record 5 or record 6 was changed"},
		"changed last record":   {replace(13, "bob", "eve"), "line 15: the seal does not match record 13: the record was changed"},
		"missing record":        {func(l []string) []string { return slices.Delete(l, 5, 6) }, "line 6: record 5 is missing: record 6 follows record 4"},
		"three missing records": {func(l []string) []string { return slices.Delete(l, 5, 8) }, "line 6: records 5 to 7 are missing"},
		"missing first record":  {func(l []string) []string { return slices.Delete(l, 1, 2) }, "records 1 to 1 are missing, and no record says that they were dropped"},
		"swapped records":       {func(l []string) []string { l[5], l[6] = l[6], l[5]; return l }, "line 6: record 5 is missing"},
		"repeated record":       {func(l []string) []string { return slices.Insert(l, 6, l[5]) }, "line 7: record 5 follows record 5"},
		"inserted record":       {func(l []string) []string { return slices.Insert(l, 6, strings.Replace(l[6], "alice", "eve", 1)) }, "line 8: record 6 follows record 6"},
		"missing end":           {func(l []string) []string { return slices.Delete(l, 12, 14) }, "line 13: the seal covers records up to 13, but the export ends with record 11: its end is missing"},
		"missing seal":          {func(l []string) []string { return l[:14] }, "line 15: the export ends without its seal"},
		"truncated line":        {func(l []string) []string { l[13] = l[13][:50]; return l[:14] }, "line 14: invalid record"},
		"added record":          {func(l []string) []string { return slices.Insert(l, 14, added(l[13])) }, "line 16: the seal covers records up to 13, but the export ends with record 14: the records after 13 were added"},
		"line after the seal":   {func(l []string) []string { return append(l, l[1]) }, "line 16: the export continues after the seal"},
		"changed time of seal":  {replace(14, "T12:00", "T13:00"), "line 15: the CA did not sign this seal"},
		"changed cluster":       {func(l []string) []string { return replace(14, `"c"`, `"d"`)(replace(0, `"c"`, `"d"`)(l)) }, "line 15: the CA did not sign this seal"},
		"cluster of first line": {replace(0, `"c"`, `"d"`), "line 15: the seal has cluster c, history h; the first line has cluster d"},
		"missing first line":    {func(l []string) []string { return l[1:] }, "line 1: this is not an export"},
		"checkpoint as seal":    {func(l []string) []string { return append(l[:12], asFooter(t, s)) }, "line 13: the CA did not sign this seal"},
		"checkpoint hash":       {rewrite(t, der, key, func(r *Record) { r.Seal.Hash[0] ^= 1 }), "line 13: record 12 is a checkpoint that does not match record 11 of this export"},
		"checkpoint time":       {rewrite(t, der, key, func(r *Record) { r.Seal.At = noon.Add(1) }), "line 13: record 12 is a checkpoint that the CA did not sign"},
		"seal of another CA":    {func(l []string) []string { return strings.Split(string(export(t, tr, evil, evilKey)), "\n")[:15] }, "which is not one of the given roots"},
	} {
		text := strings.Join(tt.change(slices.Clone(whole)), "\n") + "\n"
		_, err := Verify(strings.NewReader(text), [][]byte{der})
		var e *VerifyError
		if !errors.As(err, &e) || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v\nwant %s", name, err, tt.want)
		}
	}
	if _, err := Verify(strings.NewReader(strings.Join(whole, "\n")), [][]byte{der}); err != nil {
		t.Errorf("Verify of the unchanged export = %v, want nil", err)
	}
}

// added returns a valid record that follows line.
func added(line string) string {
	r, _ := Parse([]byte(line))
	r.Seq, r.Prev = r.Seq+1, HashOf([]byte(line))
	return string(r.line())
}

func asFooter(t *testing.T, s Seal) string {
	t.Helper()
	b, err := json.Marshal(Footer{Export: &s})
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// rewrite changes the checkpoint, recomputes all later hashes and signs the export again.
// A malicious manager could do the same, but could not sign the checkpoint again.
func rewrite(t *testing.T, der []byte, key sealed.Secret, change func(*Record)) func([]string) []string {
	t.Helper()
	return func(l []string) []string {
		var tr Trail
		for _, line := range l[1 : len(l)-1] {
			r, err := Parse([]byte(line))
			if err != nil {
				t.Fatal(err)
			}
			if r.Seal != nil {
				change(&r)
			}
			tr.Append(r)
		}
		return strings.Split(strings.TrimSuffix(string(export(t, &tr, der, key)), "\n"), "\n")
	}
}

// FuzzVerify checks that Verify returns an error for arbitrary files and does not panic.
func FuzzVerify(f *testing.F) {
	der, key := root(f)
	whole := export(f, filled(3), der, key)
	f.Add(whole)
	f.Add([]byte(`{"skep_audit":1}` + "\n" + `{"export_seal":{}}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		if r, err := Verify(bytes.NewReader(data), [][]byte{der}); err == nil && r.Last != 4 {
			t.Errorf("Verify accepted another export: %+v", r)
		}
	})
}

func BenchmarkAppend(b *testing.B) {
	var tr Trail
	r := Record{Index: 7, At: noon, Who: "user:alice", User: strings.Repeat("u", 25), From: "10.0.0.9", Did: "CreateService",
		Objects: []Object{{Kind: "service", ID: strings.Repeat("s", 25), Name: "web"}}, Request: strings.Repeat("0", 32), Result: Done}
	b.ReportAllocs()
	for b.Loop() {
		tr.Append(r)
	}
	b.ReportMetric(float64(tr.Bytes())/float64(tr.Len()), "B/record")
}

func TestNeedsCheckpoint(t *testing.T) {
	t.Parallel()
	var none Trail
	if none.NeedsCheckpoint(noon.AddDate(1, 0, 0)) {
		t.Error("WantsCheckpoint = true for an empty trail")
	}
	tr := filled(10)
	if tr.NeedsCheckpoint(noon.Add(time.Minute)) || !tr.NeedsCheckpoint(noon.Add(time.Hour)) {
		t.Error("WantsCheckpoint of ten records is not true exactly after an hour")
	}
	tr.Append(Record{Index: 20, At: noon.Add(time.Hour), Who: Swarm, Did: Checkpoint, Result: Done, Seal: &Seal{Seq: 11}})
	if tr.NeedsCheckpoint(noon.AddDate(1, 0, 0)) {
		t.Error("WantsCheckpoint = true directly after a checkpoint")
	}
	if !filled(1000).NeedsCheckpoint(noon) {
		t.Error("WantsCheckpoint = false after a thousand records")
	}
}
