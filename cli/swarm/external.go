package swarm

import (
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/textfile"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// minAuthKey is the smallest key for authenticated signing, in bytes. cfssl uses 16
	// or more.
	minAuthKey = 16
	maxAuthKey = 64
)

func externalFlag(usage string) cli.Flag {
	return &cli.StringSliceFlag{Name: "external-ca", Usage: usage +
		"; `CA` is protocol=cfssl,url=https://HOST[:PORT][,cacert=FILE][,authkey=FILE][,label=NAME]; several are tried in the given order"}
}

// readExternal parses the addresses of external CAs. No error quotes a key.
func readExternal(words []string) (out []*modelv1.ExternalCA, err error) {
	for _, text := range words {
		at, err := parseExternal(text)
		if err != nil {
			return nil, iostreams.UsageError("--external-ca: %v", err)
		}
		out = append(out, at)
	}
	return out, nil
}

func parseExternal(text string) (*modelv1.ExternalCA, error) {
	out := &modelv1.ExternalCA{}
	var seen []string
	for field := range strings.SplitSeq(text, ",") {
		key, value, ok := strings.Cut(strings.TrimSpace(field), "=")
		if !ok || value == "" {
			return nil, fmt.Errorf("%.60q: want protocol=cfssl,url=https://HOST[:PORT][,cacert=FILE][,authkey=FILE][,label=NAME]", field)
		}
		if slices.Contains(seen, key) {
			return nil, fmt.Errorf("%s is set twice", key)
		}
		seen = append(seen, key)
		var err error
		switch key {
		case "protocol":
			if value != "cfssl" {
				err = fmt.Errorf("protocol %.60q: want cfssl", value)
			}
		case "url":
			out.Url, err = strings.TrimSuffix(value, "/"), ca.CheckExternalURL(strings.TrimSuffix(value, "/"))
		case "cacert":
			if out.Trust, err = readCertificates(value); err != nil {
				err = fmt.Errorf("cacert: %w", err)
			}
		case "authkey":
			out.AuthKey, err = readAuthKey(value)
		case "label":
			out.Label = value
		default:
			err = fmt.Errorf("unknown option %.60q: want protocol, url, cacert, authkey or label", key)
		}
		if err != nil {
			return nil, err
		}
	}
	if !slices.Contains(seen, "protocol") || out.GetUrl() == "" {
		return nil, errors.New("protocol=cfssl and url=https://HOST[:PORT] are required")
	}
	return out, nil
}

// readCertificates reads the certificates of a PEM file and returns them as DER.
func readCertificates(path string) (out [][]byte, err error) {
	text, err := readPEMText(path)
	if err != nil {
		return nil, err
	}
	for {
		block, rest := pem.Decode(text)
		switch {
		case block == nil && len(out) == 0:
			return nil, fmt.Errorf("%s: no certificate in PEM format", path)
		case block == nil:
			return out, nil
		case block.Type != "CERTIFICATE":
			return nil, fmt.Errorf("%s: want certificates, got a PEM block of type %q", path, block.Type)
		}
		out, text = append(out, block.Bytes), rest
	}
}

// readPEMText reads a file with certificates or a key.
func readPEMText(path string) ([]byte, error) {
	text, err := textfile.Read(path, maxPEM)
	if errors.Is(err, textfile.ErrEncoding) {
		return nil, fmt.Errorf("%w, or convert a file in DER to PEM with openssl", err)
	}
	return text, err
}

// readAuthKey reads the key for authenticated signing, in hex as in cfssl's
// configuration.
func readAuthKey(path string) ([]byte, error) {
	text, err := textfile.Read(path, 8*maxAuthKey)
	if err != nil {
		return nil, fmt.Errorf("authkey: %w", err)
	}
	key, err := hex.DecodeString(textfile.TrimToken(string(text)))
	if err != nil || len(key) < minAuthKey || len(key) > maxAuthKey {
		return nil, fmt.Errorf("authkey=%s: want a key as in cfssl's configuration, %d to %d bytes in hex", path, minAuthKey, maxAuthKey)
	}
	return key, nil
}
