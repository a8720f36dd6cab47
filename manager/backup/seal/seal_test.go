package seal_test

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"
	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/backup/seal"
)

func newKeyPair(t testing.TB) (public, secret string) {
	t.Helper()
	i, err := age.GenerateX25519Identity() //nolint:staticcheck // users have such keys
	if err != nil {
		t.Fatal(err)
	}
	return i.Recipient().String(), i.String()
}

func encrypt(t testing.TB, l seal.Lock, text []byte) []byte {
	t.Helper()
	var b bytes.Buffer
	w, err := l.Encrypt(&b)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.Write(text); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func opened(k seal.Key, data []byte) ([]byte, error) {
	r, err := k.Decrypt(bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(r)
}

func identities(t testing.TB, text string) seal.Key {
	t.Helper()
	k, err := seal.Identities([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func TestOnlyRecipientsDecrypt(t *testing.T) {
	t.Parallel()
	a, secretA := newKeyPair(t)
	b, secretB := newKeyPair(t)
	_, stranger := newKeyPair(t)
	l, err := seal.ToKeys("# the one\n\n"+a+"\n", b)
	if err != nil {
		t.Fatal(err)
	}
	text := []byte("the state of a swarm")
	data := encrypt(t, l, text)
	for _, secret := range []string{secretA, "# created: today\n" + secretB + "\n"} {
		if got, err := opened(identities(t, secret), data); err != nil || !bytes.Equal(got, text) {
			t.Errorf("decrypted by a recipient: %q, %v", got, err)
		}
	}
	if _, err := opened(identities(t, stranger), data); !errors.Is(err, seal.ErrWrongKey) {
		t.Errorf("decrypted with another key: %v, want %v", err, seal.ErrWrongKey)
	}
	if got := seal.Detect(bufio.NewReader(bytes.NewReader(data))); got != seal.NeedsIdentity {
		t.Errorf("Look = %v, want another key type", got)
	}
}

func TestPassphraseRoundTrip(t *testing.T) {
	t.Parallel()
	l, err := seal.ToPassphraseFast(sealed.NewSecret([]byte("open sesame")))
	if err != nil {
		t.Fatal(err)
	}
	data := encrypt(t, l, []byte("text"))
	for phrase, want := range map[string]error{"open sesame": nil, "open barley": seal.ErrWrongKey} {
		k, err := seal.Passphrase(sealed.NewSecret([]byte(phrase)))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := opened(k, data); !errors.Is(err, want) || want == nil && string(got) != "text" {
			t.Errorf("passphrase %q: text %q, %v", phrase, got, err)
		}
	}
	both, err := seal.Passphrase(sealed.NewSecret([]byte("open barley")), sealed.NewSecret([]byte("open sesame")))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := opened(both, data); err != nil || string(got) != "text" {
		t.Errorf("second of two passphrases: text %q, %v", got, err)
	}
	if got := seal.Detect(bufio.NewReader(bytes.NewReader(data))); got != seal.NeedsPassphrase {
		t.Errorf("Look = %v, want another key type", got)
	}
	_, secret := newKeyPair(t)
	if _, err := opened(identities(t, secret), data); !errors.Is(err, seal.ErrWrongKey) {
		t.Errorf("decrypted with an identity: %v, want ErrWrongKey", err)
	}
}

func TestAFileCannotDemandMoreMemoryThanABackupNeeds(t *testing.T) {
	t.Parallel()
	phrase := sealed.NewSecret([]byte("open sesame"))
	l, err := seal.ToPassphraseFast(phrase)
	if err != nil {
		t.Fatal(err)
	}
	k, err := seal.Passphrase(phrase)
	if err != nil {
		t.Fatal(err)
	}
	costly := bytes.Replace(encrypt(t, l, []byte("text")), []byte(" 4\n"), []byte(" 19\n"), 1)
	if _, err := opened(k, costly); !errors.Is(err, seal.ErrBroken) || !strings.Contains(err.Error(), "work factor too large") {
		t.Errorf("got %v, want a refusal before the key derivation", err)
	}
}

// TestChangedOrTruncatedFileIsRefused changes each byte of the header, and bytes at the
// ends and in the middle of each 64 KiB chunk. It also truncates the file within and
// between chunks.
func TestChangedOrTruncatedFileIsRefused(t *testing.T) {
	t.Parallel()
	public, secret := newKeyPair(t)
	l, err := seal.ToKeys(public)
	if err != nil {
		t.Fatal(err)
	}
	text := make([]byte, 3*64<<10+100)
	_, _ = rand.Read(text)
	data := encrypt(t, l, text)
	k := identities(t, secret)
	payload := len(data) - len(text) - 4*16 // four chunks with an authentication tag each
	var places []int
	for i := range payload {
		places = append(places, i)
	}
	for chunk := payload; chunk < len(data); chunk += 64<<10 + 16 {
		end := min(chunk+64<<10+16, len(data))
		places = append(places, chunk, (chunk+end)/2, end-1)
	}
	for _, at := range places {
		bad := slices.Clone(data)
		bad[at] ^= 1
		if got, err := opened(k, bad); err == nil {
			t.Errorf("byte %d of %d changed: decrypted %d bytes, want an error", at, len(data), len(got))
		}
		if got, err := opened(k, data[:at]); err == nil {
			t.Errorf("truncated to %d of %d bytes: decrypted %d bytes, want an error", at, len(data), len(got))
		}
	}
	if got, err := opened(k, append(slices.Clone(data), 0)); err == nil {
		t.Errorf("one additional byte: decrypted %d bytes, want an error", len(got))
	}
}

func TestInvalidKeyErrorsContainNoSecret(t *testing.T) {
	t.Parallel()
	_, secret := newKeyPair(t)
	for _, text := range []string{"", "# nothing\n", "age1nonsense", secret, strings.Repeat("x", 5000)} {
		_, err := seal.ToKeys(text)
		if !errdefs.IsInvalidArgument(err) {
			t.Errorf("recipient %.20q: %v, want InvalidArgument", text, err)
		}
		if strings.Contains(fmt.Sprint(err), secret[20:]) {
			t.Errorf("the error contains the secret key")
		}
	}
	for _, text := range []string{"", "nonsense", secret[:40]} {
		_, err := seal.Identities([]byte(text))
		if !errdefs.IsInvalidArgument(err) || strings.Contains(err.Error(), "40") && len(text) == 40 {
			t.Errorf("identity %.20q: %v, want InvalidArgument", text, err)
		}
		if len(text) == 40 && strings.Contains(err.Error(), text[20:]) {
			t.Error("the error contains the secret key")
		}
	}
	if _, err := seal.ToPassphrase(sealed.Secret{}); !errdefs.IsInvalidArgument(err) {
		t.Errorf("empty passphrase: %v, want InvalidArgument", err)
	}
	if got := seal.Detect(bufio.NewReader(strings.NewReader("hello"))); got != seal.NeedsNothing {
		t.Errorf("Look at plain text = %v, want NeedsNothing", got)
	}
}

// TestFIPSPassphraseRoundTrip also checks that the errors distinguish
// a wrong passphrase from a changed file.
func TestFIPSPassphraseRoundTrip(t *testing.T) {
	t.Parallel()
	p := sealed.NewSecret([]byte("a passphrase of some length"))
	l, err := seal.ToFIPSPassphraseRounds(p, 100)
	if err != nil {
		t.Fatal(err)
	}
	text := bytes.Repeat([]byte("the state of a swarm "), 10000)
	data := encrypt(t, l, text)
	if got := seal.Detect(bufio.NewReader(bytes.NewReader(data))); got != seal.NeedsPassphrase {
		t.Errorf("Look = %v, want NeedsPassphrase", got)
	}
	key := func(phrases ...sealed.Secret) seal.Key {
		k, err := seal.Passphrase(phrases...)
		if err != nil {
			t.Fatal(err)
		}
		return k
	}
	if got, err := opened(key(p), data); err != nil || !bytes.Equal(got, text) {
		t.Errorf("passphrase: %d bytes, %v; want the whole text", len(got), err)
	}
	other := sealed.NewSecret([]byte("another passphrase altogether"))
	if got, err := opened(key(other, p), data); err != nil || !bytes.Equal(got, text) {
		t.Errorf("second of two passphrases: %d bytes, %v; want the whole text", len(got), err)
	}
	if _, err := opened(key(other), data); !errors.Is(err, seal.ErrWrongKey) {
		t.Errorf("wrong passphrase: %v, want %v", err, seal.ErrWrongKey)
	}
	_, secret := newKeyPair(t)
	if _, err := opened(identities(t, secret), data); !errors.Is(err, seal.ErrWrongKey) {
		t.Errorf("age identity: %v, want %v", err, seal.ErrWrongKey)
	}
	for i := range len(data) {
		if i > 100 && i < len(data)-100 && i%997 != 0 {
			continue
		}
		bad := bytes.Clone(data)
		bad[i] ^= 1
		if i >= 9 && i < 12 { // the iterations: the limit protects the reader from a huge number
			bad[9] = 0xff
		}
		if got, err := opened(key(p), bad); err == nil {
			t.Fatalf("byte %d changed: decrypted %d bytes, want an error", i, len(got))
		}
		if got, err := opened(key(p), data[:i]); err == nil {
			t.Fatalf("truncated to %d bytes: decrypted %d bytes, want an error", i, len(got))
		}
	}
}

func TestFIPSPassphraseMinLength(t *testing.T) {
	t.Parallel()
	if _, err := seal.ToFIPSPassphrase(sealed.NewSecret([]byte("thirteen long"))); !errdefs.IsInvalidArgument(err) || strings.Contains(err.Error(), "thirteen") {
		t.Errorf("ToApprovedPassphrase = %v, want InvalidArgument without the passphrase", err)
	}
}
