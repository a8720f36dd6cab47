package id

import (
	"bytes"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func draw(t *rapid.T, label string) ID {
	var id ID
	copy(id[:], rapid.SliceOfN(rapid.Byte(), Size, Size).Draw(t, label))
	return id
}

func TestStringAndBytesRoundTrip(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		id := draw(t, "x")
		s := id.String()
		if len(s) != Digits || strings.Trim(s, alphabet) != "" {
			t.Fatalf("String() = %q, want %d base-36 digits", s, Digits)
		}
		back, err := Parse(s)
		if err != nil || back != id {
			t.Fatalf("Parse(%q) = %v, %v; want %v", s, back, err, id)
		}
		back, err = FromBytes(id.Bytes())
		if err != nil || back != id {
			t.Fatalf("FromBytes(Bytes()) = %v, %v; want %v", back, err, id)
		}
	})
}

func TestStringsSortAsBytes(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		a, b := draw(t, "a"), draw(t, "b")
		if got, want := strings.Compare(a.String(), b.String()), Compare(a, b); got != want {
			t.Fatalf("strings of %v and %v compare as %d, want %d as their bytes", a, b, got, want)
		}
	})
}

func TestParseRejectsInvalidIDs(t *testing.T) {
	t.Parallel()
	var top ID
	for i := range top {
		top[i] = 0xff
	}
	if got := top.String(); got != "f5lxx1zz5pnorynqglhzmsp33" {
		t.Errorf("greatest id = %q, want f5lxx1zz5pnorynqglhzmsp33", got)
	}
	for _, s := range []string{
		"", "0", strings.Repeat("0", 26), strings.Repeat("z", 25),
		"f5lxx1zz5pnorynqglhzmsp34", "F5lxx1zz5pnorynqglhzmsp33", "0000000000000000000000 00",
	} {
		if id, err := Parse(s); err == nil {
			t.Errorf("Parse(%q) = %v, want an error", s, id)
		}
	}
}

func TestZeroIDIsEncodedAsAbsent(t *testing.T) {
	t.Parallel()
	var id ID
	if id.Bytes() != nil || !id.IsZero() {
		t.Errorf("zero id: Bytes = %v, IsZero = %v; want nil and true", id.Bytes(), id.IsZero())
	}
	if got, err := FromBytes(nil); err != nil || !got.IsZero() {
		t.Errorf("FromBytes(nil) = %v, %v; want zero", got, err)
	}
	if _, err := FromBytes([]byte{1}); err == nil {
		t.Error("FromBytes of one byte returned no error")
	}
	text, err := id.MarshalText()
	if err != nil || !bytes.Equal(text, nil) {
		t.Errorf("MarshalText of the zero id = %q, %v; want an empty text", text, err)
	}
	y := New()
	if err := y.UnmarshalText(text); err != nil || !y.IsZero() {
		t.Errorf("UnmarshalText of an empty text = %v, %v; want the zero id", y, err)
	}
}

func TestNewReturnsDifferentIDs(t *testing.T) {
	t.Parallel()
	a, b := New(), New()
	if a == b || a.IsZero() || len(a.Short()) != ShortDigits {
		t.Errorf("New returned %v and %v, want different ids", a, b)
	}
}

func FuzzParse(f *testing.F) {
	f.Add("f5lxx1zz5pnorynqglhzmsp33")
	f.Fuzz(func(t *testing.T, s string) {
		if id, err := Parse(s); err == nil && id.String() != s {
			t.Errorf("Parse(%q).String() = %q", s, id.String())
		}
	})
}

func TestOfReturnsTheZeroIDForAWrongLength(t *testing.T) {
	t.Parallel()
	x := New()
	if got := Of(x.Bytes()); got != x {
		t.Errorf("Of(Bytes()) = %v, want %v", got, x)
	}
	for _, b := range [][]byte{nil, x[:Size-1], append(x.Bytes(), 1)} {
		if got := Of(b); !got.IsZero() {
			t.Errorf("Of(%d bytes) = %v, want the zero ID", len(b), got)
		}
	}
}
