package sealed

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/id"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	"google.golang.org/protobuf/proto"
)

func TestSecretIsNeverPrinted(t *testing.T) {
	t.Parallel()
	s := NewSecret([]byte("hunter2"))
	wrapped := struct{ S Secret }{s}
	var log bytes.Buffer
	slog.New(slog.NewTextHandler(&log, nil)).Info("x", "s", s, "w", wrapped)
	js, err := json.Marshal(wrapped)
	if err != nil {
		t.Fatal(err)
	}
	all := fmt.Sprintf("%v %+v %#v %s %q %x %d %v %#v", s, s, s, s, s, s, s, wrapped, wrapped) + log.String() + string(js)
	if strings.Contains(all, "hunter2") || strings.Contains(all, "68756e") || strings.Contains(all, "104 117") {
		t.Errorf("the output contains the secret: %s", all)
	}
	if !s.Equal(NewSecret([]byte("hunter2"))) || s.Equal(NewSecret([]byte("hunter3"))) {
		t.Error("Equal returned a wrong result")
	}
}

func TestKeyringRoundTripsThroughProto(t *testing.T) {
	t.Parallel()
	ring := NewKeyring()
	if err := ring.Add(2, NewSecret(bytes.Repeat([]byte{7}, KeyBytes))); err != nil {
		t.Fatal(err)
	}
	if err := ring.Activate(2); err != nil {
		t.Fatal(err)
	}
	again, err := KeyringFromProto(ring.Proto())
	if err != nil {
		t.Fatal(err)
	}
	if !proto.Equal(ring.Proto(), again.Proto()) {
		t.Error("the keyring changed in the round trip")
	}
	if err := ring.Add(2, NewSecret(bytes.Repeat([]byte{8}, KeyBytes))); err == nil {
		t.Error("Add replaced an existing key, want an error")
	}
	if err := ring.Activate(9); !errors.Is(err, ErrUnknownKey) {
		t.Errorf("Activate of a missing key: %v, want ErrUnknownKey", err)
	}
	for _, bad := range []*logv1.Keyring{
		{},
		{Active: 1, Keys: []*logv1.KeyringEntry{{Id: 1, Key: []byte("short")}}},
		{Active: 2, Keys: ring.Proto().GetKeys()[:1]},
	} {
		if _, err := KeyringFromProto(bad); err == nil {
			t.Errorf("keyring with %d keys, active %d: accepted, want an error", len(bad.GetKeys()), bad.GetActive())
		}
	}
}

func TestEntryOpensOnlyInItsClusterAndTerm(t *testing.T) {
	t.Parallel()
	ring, cluster, history := NewKeyring(), id.New(), id.New()
	sealer, err := NewTermSealer(ring, cluster, history, 7, 99, rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	data, err := sealer.Seal(&logv1.Entry{Sequence: 3, Clock: 5, Transactions: [][]byte{[]byte("a"), []byte("b")}})
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Contains(data, []byte("skep")) {
		t.Error("the entry contains plaintext")
	}
	e, err := Open(ring, cluster, history, data)
	if err != nil {
		t.Fatal(err)
	}
	if e.GetTerm() != 7 || e.GetProposer() != 99 || e.GetSequence() != 3 || len(e.GetTransactions()) != 2 {
		t.Errorf("decrypted %v, want term 7, proposer 99, sequence 3 and 2 transactions", e)
	}

	spliced := func(change func(*logv1.Sealed)) []byte {
		var box logv1.Sealed
		if err := proto.Unmarshal(data, &box); err != nil {
			t.Fatal(err)
		}
		change(&box)
		out, err := proto.Marshal(&box)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	for name, tt := range map[string]struct {
		ring             *Keyring
		cluster, history id.ID
		data             []byte
		want             error
	}{
		"another cluster":  {ring, id.New(), history, data, ErrTampered},
		"another history":  {ring, cluster, id.New(), data, ErrTampered},
		"another ring":     {NewKeyring(), cluster, history, data, ErrTampered},
		"another term":     {ring, cluster, history, spliced(func(b *logv1.Sealed) { b.Term++ }), ErrTampered},
		"another proposer": {ring, cluster, history, spliced(func(b *logv1.Sealed) { b.Proposer++ }), ErrTampered},
		"another salt":     {ring, cluster, history, spliced(func(b *logv1.Sealed) { b.Salt[0]++ }), ErrTampered},
		"a short salt":     {ring, cluster, history, spliced(func(b *logv1.Sealed) { b.Salt = nil }), ErrTampered},
		"a changed byte":   {ring, cluster, history, spliced(func(b *logv1.Sealed) { b.Box[20]++ }), ErrTampered},
		"truncated data":   {ring, cluster, history, spliced(func(b *logv1.Sealed) { b.Box = b.GetBox()[:20] }), ErrTampered},
		"an unknown key":   {ring, cluster, history, spliced(func(b *logv1.Sealed) { b.KeyId = 5 }), ErrUnknownKey},
		"random data":      {ring, cluster, history, []byte{0xff, 0xff}, ErrTampered},
	} {
		if _, err := Open(tt.ring, tt.cluster, tt.history, tt.data); !errors.Is(err, tt.want) {
			t.Errorf("%s: %v, want %v", name, err, tt.want)
		}
	}
	if _, err := Open(ring, cluster, history, spliced(func(b *logv1.Sealed) { b.Format = 2 })); err == nil || !strings.Contains(err.Error(), "format 2") {
		t.Errorf("a newer format: %v, want an error with its number", err)
	}
}

func sealFile(t testing.TB, ring *Keyring, place FileContext, plain []byte) []byte {
	t.Helper()
	var file bytes.Buffer
	w, err := NewWriter(&file, ring, place, rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	for len(plain) > 0 { // odd sizes, so that chunks end inside writes
		n := min(len(plain), 30011)
		if _, err := w.Write(plain[:n]); err != nil {
			t.Fatal(err)
		}
		plain = plain[n:]
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return file.Bytes()
}

func readFile(ring *Keyring, place FileContext, file []byte) ([]byte, error) {
	r, err := NewReader(bytes.NewReader(file), ring, place)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(r)
}

func TestFileIsDecryptedUnchanged(t *testing.T) {
	t.Parallel()
	ring, place := NewKeyring(), FileContext{Cluster: id.New(), History: id.New(), Purpose: "snapshot"}
	for _, size := range []int{0, 1, ChunkBytes - 1, ChunkBytes, ChunkBytes + 1, 3*ChunkBytes + 17, 4 * ChunkBytes} {
		plain := make([]byte, size)
		_, _ = rand.Read(plain)
		got, err := readFile(ring, place, sealFile(t, ring, place, plain))
		if err != nil || !bytes.Equal(got, plain) {
			t.Errorf("%d bytes: read %d bytes, %v; want them unchanged", size, len(got), err)
		}
	}
}

func TestModifiedFileIsRejected(t *testing.T) {
	t.Parallel()
	ring, place := NewKeyring(), FileContext{Cluster: id.New(), History: id.New(), Purpose: "snapshot"}
	file := sealFile(t, ring, place, bytes.Repeat([]byte("0123456789abcdef"), 3*ChunkBytes/16))
	chunk := ChunkBytes + overhead
	at := func(n int) int { return HeaderBytes + n*chunk }
	other := place
	other.History = id.New()
	for name, bad := range map[string][]byte{
		"truncated inside a chunk": file[:at(1)+100],
		"truncated between chunks": file[:at(2)],
		"only the header":          file[:HeaderBytes],
		"a truncated header":       file[:HeaderBytes-1],
		"no data":                  nil,
		"an extra byte":            append(bytes.Clone(file), 0),
		"two chunks swapped":       append(append(append(bytes.Clone(file[:at(0)]), file[at(1):at(2)]...), file[at(0):at(1)]...), file[at(2):]...),
		"a chunk twice":            append(append(bytes.Clone(file[:at(1)]), file[at(0):at(1)]...), file[at(1):]...),
		"a chunk missing":          append(bytes.Clone(file[:at(1)]), file[at(2):]...),
		"a chunk of another file":  append(append(bytes.Clone(file[:at(1)]), sealFile(t, ring, place, make([]byte, 3*ChunkBytes))[at(1):at(2)]...), file[at(2):]...),
	} {
		if _, err := readFile(ring, place, bad); !errors.Is(err, ErrTampered) {
			t.Errorf("%s: %v, want ErrTampered", name, err)
		}
	}
	if _, err := readFile(ring, other, file); !errors.Is(err, ErrTampered) {
		t.Errorf("another history: %v, want ErrTampered", err)
	}
	for i := 0; i < len(file); i += 4099 {
		bad := bytes.Clone(file)
		bad[i] ^= 1
		if _, err := readFile(ring, place, bad); err == nil {
			t.Errorf("byte %d changed: no error", i)
		}
	}
}

func TestUnwrapNeedsSameKeyAndAAD(t *testing.T) {
	t.Parallel()
	kek := NewSecret(bytes.Repeat([]byte{1}, 32))
	blob, err := Wrap(kek, []byte("ring"), []byte("place"))
	if err != nil {
		t.Fatal(err)
	}
	if plain, err := Unwrap(kek, blob, []byte("place")); err != nil || string(plain) != "ring" {
		t.Errorf("Unwrap = %q, %v; want the plaintext", plain, err)
	}
	for name, try := range map[string]func() ([]byte, error){
		"another key":   func() ([]byte, error) { return Unwrap(NewSecret(bytes.Repeat([]byte{2}, 32)), blob, []byte("place")) },
		"another place": func() ([]byte, error) { return Unwrap(kek, blob, []byte("elsewhere")) },
		"cut":           func() ([]byte, error) { return Unwrap(kek, blob[:20], []byte("place")) },
		"empty":         func() ([]byte, error) { return Unwrap(kek, nil, nil) },
	} {
		if _, err := try(); !errors.Is(err, ErrWrongKey) {
			t.Errorf("%s: %v, want ErrWrongKey", name, err)
		}
	}
	if _, err := Wrap(NewSecret([]byte("short")), nil, nil); err == nil {
		t.Error("Wrap accepted a key of 5 bytes")
	}
}

func TestTheBlobsOfAWrapperDifferAndOpenOnlyInTheirPlace(t *testing.T) {
	t.Parallel()
	kek := NewSecret(bytes.Repeat([]byte{1}, 32))
	w, err := NewWrapper(kek)
	if err != nil {
		t.Fatal(err)
	}
	a, b := w.Wrap([]byte("row"), []byte("a")), w.Wrap([]byte("row"), []byte("a"))
	if plain, err := Unwrap(kek, b, []byte("a")); err != nil || string(plain) != "row" || bytes.Equal(a, b) {
		t.Errorf("got %q, %v from the blobs %x and %x; want the row from two different ones", plain, err, a, b)
	}
	if _, err := Unwrap(kek, a, []byte("b")); !errors.Is(err, ErrWrongKey) {
		t.Errorf("another place: %v, want ErrWrongKey", err)
	}
}

func BenchmarkWrap(b *testing.B) {
	kek, row := NewSecret(bytes.Repeat([]byte{1}, 32)), make([]byte, 100)
	b.Run("a key each", func(b *testing.B) {
		for b.Loop() {
			_, _ = Wrap(kek, row, nil)
		}
	})
	b.Run("one key", func(b *testing.B) {
		w, _ := NewWrapper(kek)
		for b.Loop() {
			w.Wrap(row, nil)
		}
	})
}

func FuzzOpenNeverPanics(f *testing.F) {
	ring, cluster := NewKeyring(), id.New()
	f.Add([]byte{8, 1})
	f.Add([]byte("skepbox\x01aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if _, err := Open(ring, cluster, cluster, data); err == nil {
			t.Error("random data was decrypted as an entry")
		}
		if _, err := readFile(ring, FileContext{}, data); err == nil {
			t.Error("random data was decrypted as a file")
		}
		if _, err := Unwrap(NewSecret(make([]byte, 32)), data, nil); err == nil {
			t.Error("random data was decrypted as a blob")
		}
	})
}
