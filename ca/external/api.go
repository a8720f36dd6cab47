package external

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"
	"unicode"

	"github.com/skep-project/skep/ca"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// maxResponse limits the size of a response in bytes.
	maxResponse = 256 << 10
	// maxMessage limits how many bytes of a server's message are quoted.
	maxMessage = 200
	// apiPath is the path of cfssl's API.
	apiPath = "/api/v1/cfssl/"
)

// A request is the JSON body of cfssl's "sign". It always contains hosts and a subject,
// so that cfssl ignores the names in the certificate request.
type request struct {
	Request string   `json:"certificate_request"`
	Hosts   []string `json:"hosts"`
	Subject subject  `json:"subject"`
	Profile string   `json:"profile"`
	Label   string   `json:"label,omitempty"`
	Serial  *big.Int `json:"serial,omitempty"`
}

type subject struct {
	CN    string `json:"CN"`
	Names []name `json:"names"`
}

type name struct {
	O string `json:"O"`
}

// authenticated wraps a request for cfssl's "authsign". Token is the HMAC of the request.
type authenticated struct {
	Timestamp int64  `json:"timestamp"`
	Token     []byte `json:"token"`
	Request   []byte `json:"request"`
}

type response struct {
	Success bool `json:"success"`
	Result  struct {
		Certificate string `json:"certificate"`
	} `json:"result"`
	Errors []struct {
		Code    int    `json:"code"`
		Message string `json:"message"`
	} `json:"errors"`
}

// sign sends an order to one server and returns the signed certificate in DER.
func (c *Client) sign(ctx context.Context, at *modelv1.ExternalCA, root []byte, r ca.SigningRequest) ([]byte, error) {
	body, err := json.Marshal(request{
		Request: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: r.Request})),
		Hosts:   r.Hosts, Subject: subject{CN: r.Name, Names: []name{{O: r.Organization}}},
		Profile: r.Profile, Label: at.GetLabel(), Serial: r.Serial,
	})
	if err != nil {
		return nil, err
	}
	method := "sign"
	if key := at.GetAuthKey(); len(key) > 0 {
		method = "authsign"
		mac := hmac.New(sha256.New, key)
		mac.Write(body)
		body, err = json.Marshal(authenticated{Timestamp: time.Now().Unix(), Token: mac.Sum(nil), Request: body})
		if err != nil {
			return nil, err
		}
	}
	got, err := c.post(ctx, at, root, method, body)
	if err != nil {
		return nil, err
	}
	return certificateIn(got)
}

// certificateIn returns the certificate of a response in DER. It returns an error unless
// there is exactly one.
func certificateIn(got response) ([]byte, error) {
	block, rest := pem.Decode([]byte(got.Result.Certificate))
	if block == nil || block.Type != "CERTIFICATE" || len(bytes.TrimSpace(rest)) != 0 {
		return nil, errors.New("the response does not contain exactly one certificate")
	}
	return block.Bytes, nil
}

// probe asks a server for its CA certificate and returns an error unless it is root.
func (c *Client) probe(ctx context.Context, at *modelv1.ExternalCA, root []byte) error {
	body, err := json.Marshal(map[string]string{"label": at.GetLabel()})
	if err != nil {
		return err
	}
	got, err := c.post(ctx, at, root, "info", body)
	if err != nil {
		return err
	}
	der, err := certificateIn(got)
	if err != nil {
		return err
	}
	if !bytes.Equal(der, root) {
		return fmt.Errorf("the CA signs with another root than the swarm's: SHA-256 %x", ca.RootDigest(der))
	}
	return nil
}

// post makes one API call over a new connection. Calls are rare, and a manager that stops
// being leader leaves no open connection.
func (c *Client) post(ctx context.Context, at *modelv1.ExternalCA, root []byte, method string, body []byte) (out response, err error) {
	trust, err := c.tlsConfig(at, root)
	if err != nil {
		return out, err
	}
	to := strings.TrimSuffix(at.GetUrl(), "/") + apiPath + method
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, to, bytes.NewReader(body))
	if err != nil {
		return out, err
	}
	req.Header.Set("Content-Type", "application/json")
	h := http.Client{
		Transport: &http.Transport{
			TLSClientConfig: trust, DisableKeepAlives: true, DisableCompression: true,
			DialContext:            func(ctx context.Context, _, address string) (net.Conn, error) { return c.cfg.Dial(ctx, address) },
			MaxResponseHeaderBytes: 64 << 10,
		},
		// Do not follow redirects: the operator did not configure their target.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	resp, err := h.Do(req)
	if err != nil {
		return out, connectionError{reason(ctx, err)}
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse+1))
	switch {
	case err != nil:
		return out, connectionError{reason(ctx, err)}
	case len(text) > maxResponse:
		return out, fmt.Errorf("the response has more than %d bytes", maxResponse)
	}
	return parseResponse(resp.StatusCode, text)
}

// parseResponse parses a response with its HTTP status.
func parseResponse(code int, text []byte) (out response, err error) {
	if err := json.Unmarshal(text, &out); err != nil {
		return out, fmt.Errorf("the response (HTTP %d) is not from cfssl: %q", code, printable(string(text)))
	}
	if !out.Success {
		return out, responseError(code, out)
	}
	return out, nil
}

// connectionError marks the error of a call without a response.
type connectionError struct{ error }

func (e connectionError) Unwrap() error { return e.error }

// reason returns the error of a failed call without the address, which callers print in
// front of it.
func reason(ctx context.Context, err error) error {
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() != nil {
		return errors.New("no answer in time")
	}
	var outer *url.Error
	if errors.As(err, &outer) {
		return outer.Err
	}
	return err
}

// responseError returns the error that a server reports.
func responseError(code int, a response) error {
	if len(a.Errors) == 0 {
		return fmt.Errorf("the CA refused the request (HTTP %d) without a reason", code)
	}
	return fmt.Errorf("the CA refused the request: %s (cfssl %d)", printable(a.Errors[0].Message), a.Errors[0].Code)
}

// printable shortens a server's message to one printable line.
func printable(s string) string {
	s = strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(s, " "))
	if s = strings.Join(strings.Fields(s), " "); len(s) > maxMessage {
		s = strings.ToValidUTF8(s[:maxMessage], "") + "…"
	}
	return s
}

// tlsConfig returns the TLS configuration for a server: the roots to trust and the client
// certificate, if the server requests one.
func (c *Client) tlsConfig(at *modelv1.ExternalCA, root []byte) (*tls.Config, error) {
	ders := at.GetTrust()
	if len(ders) == 0 {
		ders = [][]byte{root}
	}
	pool := x509.NewCertPool()
	for _, der := range ders {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, fmt.Errorf("trusted root for its TLS certificate: %w", err)
		}
		pool.AddCert(cert)
	}
	return &tls.Config{
		RootCAs: pool, MinVersion: tls.VersionTLS13,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			if c.cfg.Certificate != nil {
				if own := c.cfg.Certificate(); own != nil {
					return own, nil
				}
			}
			return &tls.Certificate{}, nil
		},
	}, nil
}
