// Package id defines the ids of cluster objects.
//
// An ID is 128 random bits: 16 bytes in memory, on the wire and on disk, and 25
// lower-case base-36 digits in output for people. An ID is never reused and contains no
// information about its object.
//
// Invariant: Parse(x.String()) == x for every x, and no two strings parse to the same ID.
package id

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"math/bits"
)

const (
	// Size is the number of bytes of an ID.
	Size = 16
	// Digits is the number of base-36 digits in the text form.
	Digits = 25
	// ShortDigits is the number of digits in tables.
	ShortDigits = 12

	alphabet = "0123456789abcdefghijklmnopqrstuvwxyz"
)

// An ID identifies one object. The zero ID means no object.
type ID [Size]byte

// New returns a random ID. It is never zero.
func New() ID {
	var id ID
	for id.IsZero() {
		// Read never fails: the Go runtime would end the process.
		_, _ = rand.Read(id[:])
	}
	return id
}

// IsZero reports whether id is the zero ID.
func (id ID) IsZero() bool { return id == ID{} }

// String returns id as 25 base-36 digits with leading zeros, so strings sort in the same
// order as the bytes.
func (id ID) String() string {
	var out [Digits]byte
	hi, lo := binary.BigEndian.Uint64(id[:8]), binary.BigEndian.Uint64(id[8:])
	for i := Digits - 1; i >= 0; i-- {
		var rem uint64
		hi, rem = hi/36, hi%36
		lo, rem = bits.Div64(rem, lo, 36)
		out[i] = alphabet[rem]
	}
	return string(out[:])
}

// Short returns the first 12 digits, for tables.
func (id ID) Short() string { return id.String()[:ShortDigits] }

// Bytes returns a copy of the 16 bytes of id for a bytes field of a message. It returns
// nil if id is zero.
func (id ID) Bytes() []byte {
	if id.IsZero() {
		return nil
	}
	return bytes.Clone(id[:])
}

// MarshalText returns the 25 digits, or an empty text for the zero ID.
func (id ID) MarshalText() ([]byte, error) {
	if id.IsZero() {
		return nil, nil
	}
	return []byte(id.String()), nil
}

// UnmarshalText parses the output of MarshalText.
func (id *ID) UnmarshalText(text []byte) error {
	if len(text) == 0 {
		*id = ID{}
		return nil
	}
	parsed, err := Parse(string(text))
	if err != nil {
		return err
	}
	*id = parsed
	return nil
}

// Parse parses the 25 digits of an ID. Its error quotes the invalid text.
func Parse(s string) (ID, error) {
	if len(s) != Digits {
		return ID{}, fmt.Errorf("id %q: want %d base-36 digits", s, Digits)
	}
	var hi, lo uint64
	for i := range len(s) {
		d, ok := digit(s[i])
		if !ok {
			return ID{}, fmt.Errorf("id %q: %q is not a lower-case base-36 digit", s, s[i])
		}
		carry, low := bits.Mul64(lo, 36)
		low, c := bits.Add64(low, d, 0)
		over, high := bits.Mul64(hi, 36)
		high, c = bits.Add64(high, carry, c)
		if over != 0 || c != 0 {
			return ID{}, fmt.Errorf("id %q: exceeds 128 bits", s)
		}
		hi, lo = high, low
	}
	var id ID
	binary.BigEndian.PutUint64(id[:8], hi)
	binary.BigEndian.PutUint64(id[8:], lo)
	return id, nil
}

func digit(c byte) (uint64, bool) {
	switch {
	case c >= '0' && c <= '9':
		return uint64(c - '0'), true
	case c >= 'a' && c <= 'z':
		return uint64(c-'a') + 10, true
	}
	return 0, false
}

// MustParse is like Parse but panics on an error. It is for tests and constants.
func MustParse(s string) ID {
	id, err := Parse(s)
	if err != nil {
		panic(err)
	}
	return id
}

// FromBytes returns the ID with the given 16 bytes. It returns the zero ID for an empty
// b, which is an absent field, and an error for any other length.
func FromBytes(b []byte) (ID, error) {
	var id ID
	switch len(b) {
	case 0:
		return id, nil
	case Size:
		copy(id[:], b)
		return id, nil
	}
	return id, fmt.Errorf("id of %d bytes: want %d", len(b), Size)
}

// Of returns the ID in a field that is already validated, such as one of a stored object.
// It returns the zero ID, which matches no object, if b is empty or has another length than
// an ID. Use FromBytes for input, where a wrong length is an error.
func Of(b []byte) ID {
	if len(b) != Size {
		return ID{}
	}
	return ID(b)
}

// Compare compares IDs by their bytes. Their strings have the same order.
func Compare(a, b ID) int { return bytes.Compare(a[:], b[:]) }
