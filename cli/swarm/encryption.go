package swarm

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/textfile"
	"github.com/skep-project/skep/manager/backup/seal"
)

const (
	// maxKeyFile limits the size of a file of keys or a passphrase, in bytes.
	maxKeyFile = 64 << 10
	sealHint   = `encrypt it for a key with --recipient age1… (age-keygen creates one), or with a passphrase from --passphrase-file FILE`
)

// passphraseFlag returns the flag that names a passphrase file. The passphrase is never
// on the command line, which every user of the machine can read.
func passphraseFlag() cli.Flag {
	return &cli.StringFlag{Name: "passphrase-file", Usage: "read the passphrase from the first line of `FILE` (-: standard input)"}
}

// openFlags returns the flags of a command that decrypts a backup.
func openFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "identity", Aliases: []string{"i"}, Usage: "decrypt the backup with the age identity in `FILE`"},
		passphraseFlag(),
	}
}

// lockFromFlags returns the recipients or the passphrase that encrypt a backup. A backup is
// always encrypted. In a swarm with mandatory FIPS 140-3 mode, it needs a passphrase and
// approved algorithms.
func lockFromFlags(ctx context.Context, s *iostreams.Streams, c *cli.Context, fips bool) (seal.Lock, error) {
	toPassphrase := seal.ToPassphrase
	if fips {
		toPassphrase = seal.ToFIPSPassphrase
	}
	keys, files, phrase := c.StringSlice("recipient"), c.StringSlice("recipients-file"), c.String("passphrase-file")
	switch {
	case len(keys)+len(files) > 0 && phrase != "":
		return seal.Lock{}, iostreams.UsageError("swarm backup: a passphrase and recipients cannot be used together")
	case fips && len(keys)+len(files) > 0:
		return seal.Lock{}, iostreams.WithHint(iostreams.UsageError("swarm backup: the swarm requires FIPS 140-3 mode, for which age keys (X25519) are not approved"),
			"encrypt it with a passphrase from --passphrase-file FILE")
	case phrase != "":
		p, err := readPassphrase(s, phrase)
		if err != nil {
			return seal.Lock{}, err
		}
		if text := p[0].Reveal(); len(bytes.Trim(text, " \t")) != len(text) {
			s.Warn("--passphrase-file: the line begins or ends with spaces or tabs; they are part of the passphrase, and the backup does not open without them")
		}
		return asUsageError(toPassphrase(p[0]))
	case len(keys)+len(files) > 0:
		for _, f := range files {
			text, err := readKeyFile(f)
			if err != nil {
				return seal.Lock{}, err
			}
			keys = append(keys, string(text))
		}
		return asUsageError(seal.ToKeys(keys...))
	}
	p, err := askTwice(ctx, s)
	if err != nil {
		return seal.Lock{}, err
	}
	return asUsageError(toPassphrase(p))
}

// asUsageError converts the error of a flag's value into a usage error.
func asUsageError[T any](v T, err error) (T, error) {
	if err != nil {
		return v, iostreams.UsageError("%v", err)
	}
	return v, nil
}

func askTwice(ctx context.Context, s *iostreams.Streams) (sealed.Secret, error) {
	if s.Ask == nil {
		return sealed.Secret{}, iostreams.WithHint(iostreams.UsageError("swarm backup: the backup contains the swarm's keys and must be encrypted"), sealHint)
	}
	p, err := s.AskNew(ctx, "Passphrase for the backup: ", "Repeat the passphrase: ")
	switch {
	case ctx.Err() != nil:
		return sealed.Secret{}, ctx.Err()
	case errors.Is(err, iostreams.ErrEntriesDiffer):
		return sealed.Secret{}, iostreams.UsageError("swarm backup: the two passphrases differ")
	case err != nil:
		return sealed.Secret{}, iostreams.WithHint(iostreams.UsageError("swarm backup: the backup contains the swarm's keys and must be encrypted: %v", err), sealHint)
	}
	return p, nil
}

// readPassphrase returns the first non-empty line of a file. If a byte order mark or
// UTF-16 changed its bytes, the raw bytes follow as a second passphrase, because older
// versions encrypted backups with them.
func readPassphrase(s *iostreams.Streams, file string) ([]sealed.Secret, error) {
	in := s.In
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return nil, iostreams.UsageError("--passphrase-file: %v", err)
		}
		defer f.Close()
		in = f
	}
	var seen bytes.Buffer
	text, err := textfile.ReadLine(io.TeeReader(in, &seen), maxKeyFile)
	defer clear(text)
	defer clear(seen.Bytes())
	// A passphrase that is not text is used unchanged, because a key file can contain any
	// bytes.
	if err != nil && !errors.Is(err, textfile.ErrEncoding) {
		return nil, iostreams.UsageError("--passphrase-file: %v", err)
	}
	out := []sealed.Secret{sealed.NewSecret(text)}
	raw, _, _ := bytes.Cut(seen.Bytes(), []byte("\n"))
	if raw = bytes.TrimRight(raw, "\r"); len(raw) > 0 && !bytes.Equal(raw, text) {
		out = append(out, sealed.NewSecret(raw))
	}
	return out, nil
}

// readKeyFile returns the text of a key file.
func readKeyFile(file string) ([]byte, error) {
	text, err := textfile.Read(file, maxKeyFile)
	if err != nil {
		return nil, iostreams.UsageError("%v", err)
	}
	return text, nil
}

// A sealedFile is an encrypted backup that is open for reading. The caller must close it.
type sealedFile struct {
	io.Reader // the decrypted data
	file      io.Closer
}

// Close closes the file.
func (f sealedFile) Close() error { return f.file.Close() }

// openBackup opens the backup that the command line names.
func openBackup(ctx context.Context, s *iostreams.Streams, c *cli.Context) (sealedFile, error) {
	path, err := backupPath(c)
	if err != nil {
		return sealedFile{}, err
	}
	in := io.NopCloser(s.In)
	if path != "-" {
		if in, err = os.Open(path); err != nil {
			return sealedFile{}, iostreams.UsageError("%s: %v", iostreams.CommandPath(c.Command.HelpName), err)
		}
	} else if c.String("passphrase-file") == "-" {
		return sealedFile{}, iostreams.UsageError("standard input cannot be both the backup and its passphrase")
	}
	text, err := unseal(ctx, s, c, bufio.NewReader(in))
	if err != nil {
		return sealedFile{}, errors.Join(named(path, err), in.Close())
	}
	return sealedFile{Reader: namedReader{text, path}, file: in}, nil
}

// unseal finds the key and decrypts the backup.
func unseal(ctx context.Context, s *iostreams.Streams, c *cli.Context, in *bufio.Reader) (io.Reader, error) {
	identity, phrase := c.String("identity"), c.String("passphrase-file")
	needs := seal.Detect(in)
	switch {
	case identity != "" && phrase != "":
		return nil, iostreams.UsageError("--identity and --passphrase-file exclude each other")
	case needs == seal.NeedsNothing:
		return nil, errors.New("not an encrypted backup of a swarm")
	case needs == seal.NeedsIdentity && identity == "":
		return nil, iostreams.WithHint(iostreams.UsageError("the backup is encrypted for an age key"), "give the file with its identity with --identity FILE")
	case needs == seal.NeedsPassphrase && identity != "":
		return nil, iostreams.WithHint(iostreams.UsageError("the backup is encrypted with a passphrase, not for an age key"), "give the passphrase with --passphrase-file FILE, or enter it at the prompt")
	}
	key, err := keyFromFlags(ctx, s, identity, phrase)
	if err != nil {
		return nil, err
	}
	return key.Decrypt(in)
}

func keyFromFlags(ctx context.Context, s *iostreams.Streams, identity, phrase string) (seal.Key, error) {
	if identity != "" {
		text, err := readKeyFile(identity)
		if err != nil {
			return seal.Key{}, err
		}
		defer clear(text)
		key, err := seal.Identities(text)
		if err != nil {
			return seal.Key{}, iostreams.UsageError("--identity %s: %v", identity, err)
		}
		return key, nil
	}
	p, err := getPassphrase(ctx, s, phrase)
	if err != nil {
		return seal.Key{}, err
	}
	return asUsageError(seal.Passphrase(p...))
}

func getPassphrase(ctx context.Context, s *iostreams.Streams, file string) ([]sealed.Secret, error) {
	if file != "" {
		return readPassphrase(s, file)
	}
	const hint = "give the passphrase with --passphrase-file FILE"
	if s.Ask == nil {
		return nil, iostreams.WithHint(iostreams.UsageError("the backup is encrypted with a passphrase"), hint)
	}
	p, err := s.Ask(ctx, "Passphrase of the backup: ")
	if err != nil && ctx.Err() == nil {
		return nil, iostreams.WithHint(iostreams.UsageError("the backup is encrypted with a passphrase: %v", err), hint)
	}
	return []sealed.Secret{p}, err
}

// named adds the file's path to an error.
func named(path string, err error) error {
	if path == "-" {
		path = "standard input"
	}
	return fmt.Errorf("%s: %w", path, err)
}

// namedReader adds the file's path to read errors.
type namedReader struct {
	r    io.Reader
	path string
}

// Read reads decrypted data.
func (n namedReader) Read(p []byte) (int, error) {
	k, err := n.r.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		err = named(n.path, err)
	}
	return k, err
}

// backupPath returns the command's only argument.
func backupPath(c *cli.Context) (string, error) {
	if c.Args().Len() != 1 {
		return "", iostreams.UsageError("%s: want one FILE, or - for standard input or output", iostreams.CommandPath(c.Command.HelpName))
	}
	return c.Args().First(), nil
}
