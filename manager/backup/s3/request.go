package s3

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5" //nolint:gosec // S3 defines this checksum
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/aws/smithy-go/aws-http-auth/credentials"
	"github.com/aws/smithy-go/aws-http-auth/sigv4"
	v4 "github.com/aws/smithy-go/aws-http-auth/v4"

	"github.com/skep-project/skep/internal/wait"
)

const (
	// A request with more than largeBody bytes waits up to continueTimeout for the store's consent. Otherwise a refusal would
	// appear as a broken connection.
	largeBody       = 1 << 20
	continueTimeout = time.Second
	// A request fails after maxAttempts temporary failures, with retryPause between them.
	maxAttempts = 3
	retryPause  = time.Second
	// defaultRegion is the region of a login that names none. Stores without regions accept it.
	defaultRegion = "us-east-1"
)

type request struct {
	method, key string
	query       url.Values
	body        []byte
	// onlyNew asks the store to refuse the request if the key exists.
	onlyNew bool
}

// do sends a request, and passes an answer with the status 200 to read. It repeats both after a temporary failure.
func (c *Client) do(ctx context.Context, r request, read func(*http.Response) error) error {
	for attempt := 1; ; attempt++ {
		err := c.send(ctx, r, cmp.Or(c.login.Region, defaultRegion), read)
		refused, isRefusal := errors.AsType[*refusal](err)
		if isRefusal && c.login.Region == "" && cmp.Or(refused.Region, defaultRegion) != defaultRegion {
			err = c.send(ctx, r, refused.Region, read)
			refused, isRefusal = errors.AsType[*refusal](err)
		}
		switch {
		case isRefusal && refused.isTemporary():
		case isBrokenConnection(err):
			err = fmt.Errorf("the connection to the store broke: %w", err)
		default:
			return err
		}
		if !c.awaitRetry(ctx, attempt) {
			return err
		}
	}
}

// awaitRetry waits after a failed attempt, and reports whether another one follows. The first attempt has the number 1.
func (c *Client) awaitRetry(ctx context.Context, attempt int) bool {
	return attempt < maxAttempts && wait.Sleep(ctx, c.pause)
}

// isBrokenConnection reports whether an established connection has ended before the answer did.
func isBrokenConnection(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Op == "read" || op.Op == "write" || op.Op == "readfrom"
	}
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

// signedHeaders chooses every header that the client sets: Amazon S3 refuses an unsigned Content-MD5, and Ceph an unsigned
// Content-Type. The exception is Expect, which proxies remove.
type signedHeaders struct{}

// IsSigned gets the name in lower case.
func (signedHeaders) IsSigned(name string) bool { return name != "expect" }

func (c *Client) send(ctx context.Context, r request, region string, read func(*http.Response) error) error {
	address := url.URL{
		Scheme: c.bucket.Scheme, Host: c.bucket.Host, Path: strings.TrimSuffix("/"+c.bucket.Name+"/"+r.key, "/"), RawQuery: strings.ReplaceAll(r.query.Encode(), "+", "%20"),
	}
	req, err := http.NewRequestWithContext(ctx, r.method, address.String(), bytes.NewReader(r.body))
	if err != nil {
		return err
	}
	if r.method == http.MethodPut {
		sum := md5.Sum(r.body) //nolint:gosec // a bucket with Object Lock requires a checksum, and every store knows this one
		req.Header.Set("Content-MD5", base64.StdEncoding.EncodeToString(sum[:]))
		req.Header.Set("Content-Type", "application/octet-stream")
	}
	if r.onlyNew {
		req.Header.Set("If-None-Match", "*")
	}
	if len(r.body) > largeBody {
		req.Header.Set("Expect", "100-continue")
	}
	hash := sha256.Sum256(r.body)
	signer := sigv4.New(func(o *v4.SignerOptions) {
		o.HeaderRules, o.DisableDoublePathEscape, o.AddPayloadHashHeader = signedHeaders{}, true, true
	})
	err = signer.SignRequest(&sigv4.SignRequestInput{
		Request: req, PayloadHash: hash[:], Service: "s3", Region: region,
		Credentials: credentials.Credentials{
			AccessKeyID: string(c.login.KeyID.Reveal()), SecretAccessKey: string(c.login.Key.Reveal()), SessionToken: string(c.login.Token.Reveal()),
		},
	})
	if err != nil {
		return err
	}
	resp, err := c.http.Do(req)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return failed.Err // the caller names the bucket
	}
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return readRefusal(resp)
	}
	return read(resp)
}
