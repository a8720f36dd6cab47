package sealed

import (
	"bytes"
	"strings"
	"testing"
)

func TestUnlockKeyIsParsedFromItsText(t *testing.T) {
	t.Parallel()
	key := NewUnlockKey()
	text := string(FormatUnlockKey(key).Reveal())
	if !strings.HasPrefix(text, "SKEPKEY-1-") || len(text) != 66 {
		t.Errorf("the text form has %d characters, want SKEPKEY-1- and 56 others", len(text))
	}
	for _, typed := range []string{text, text + "\r\n", strings.ToLower(text), text[:20] + " " + text[20:]} {
		if got, err := ParseUnlockKey(NewSecret([]byte(typed))); err != nil || !got.Equal(key) {
			t.Errorf("a key parsed from %d bytes is not the original: %v", len(typed), err)
		}
	}
}

func TestUnlockKeyChecksumDetectsTypos(t *testing.T) {
	t.Parallel()
	text := FormatUnlockKey(NewUnlockKey()).Reveal()
	for at := len(unlockPrefix); at < len(text); at++ {
		slip := bytes.Clone(text)
		if slip[at]++; slip[at] == 'Z'+1 {
			slip[at] = 'A'
		}
		_, err := ParseUnlockKey(NewSecret(slip))
		if err == nil {
			t.Errorf("character %d is wrong: no error", at)
		}
		if err != nil && strings.Contains(err.Error(), string(slip[20:40])) {
			t.Errorf("the error quotes the key: %v", err)
		}
	}
	for _, bad := range []string{"", "SKEPKEY-1-", "SWMKEY-1-abc", string(text[:60]), string(text) + "A", strings.Repeat("x", MaxUnlockText+1)} {
		if _, err := ParseUnlockKey(NewSecret([]byte(bad))); err == nil {
			t.Errorf("invalid text of %d characters: accepted as a key", len(bad))
		}
	}
}

// FuzzUnlockKey checks that each key has only one text form.
func FuzzUnlockKey(f *testing.F) {
	f.Add(FormatUnlockKey(NewSecret(make([]byte, KeyBytes))).Reveal())
	f.Add([]byte("SKEPKEY-1-"))
	f.Add([]byte("skepkey-1-7777777777777777777777777777777777777777777777777777777a"))
	f.Fuzz(func(t *testing.T, text []byte) {
		key, err := ParseUnlockKey(NewSecret(text))
		if err != nil {
			return
		}
		again, err := ParseUnlockKey(FormatUnlockKey(key))
		if err != nil || !again.Equal(key) || key.Len() != KeyBytes {
			t.Errorf("%q is a key of %d bytes whose text form is not parsed back: %v", text, key.Len(), err)
		}
	})
}

func TestTwoUnlockKeysAreParsedFromOneText(t *testing.T) {
	t.Parallel()
	first, second := string(FormatUnlockKey(NewUnlockKey()).Reveal()), string(FormatUnlockKey(NewUnlockKey()).Reveal())
	for text, want := range map[string]int{
		first: 1, first + " " + second + "\n": 2, strings.ToLower(first + "\r\n" + second): 2,
		"": 0, "key: " + first: 0, first + " " + second[:65]: 0, strings.Repeat(first, 4): 0,
	} {
		keys, err := ParseUnlockKeys(NewSecret([]byte(text)))
		if len(keys) != want || (err == nil) != (want > 0) || want == 2 && string(FormatUnlockKey(keys[1]).Reveal()) != second {
			t.Errorf("a text of %d bytes gives %d keys and %v, want %d", len(text), len(keys), err, want)
		}
	}
}
