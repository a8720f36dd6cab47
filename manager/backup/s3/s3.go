// Package s3 stores, lists and reads the backups of a swarm in an S3 bucket. Create a [Client] with [New].
//
// AWS's library signs the requests. The package does not repeat a request that has failed: the scheduler of backups does that.
//
// Invariants: a client uses only the credentials that it was given, and contacts only the host of its bucket, or the proxy in the
// environment of the process. Errors contain no credentials, and of an answer only its status and error code, because every
// viewer of the swarm can read them.
package s3

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5" //nolint:gosec // S3 defines this checksum
	"crypto/sha256"
	"encoding/base64"
	"encoding/xml"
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

	"github.com/skep-project/skep/internal/backupspec"
)

const (
	// connectTimeout limits the connection and its handshake, and answerTimeout the wait for an answer. Then the request fails.
	connectTimeout = 10 * time.Second
	answerTimeout  = time.Minute
	// A request with more than largeBody bytes waits up to continueTimeout for the store's consent. Otherwise a refusal would
	// appear as a broken connection.
	largeBody       = 1 << 20
	continueTimeout = time.Second
	// maxPage limits one page of a list in bytes, and maxPages the pages, each of 1000 files. A longer list fails.
	maxPage  = 4 << 20
	maxPages = 1000
	// defaultRegion is the region of a login that names none. Stores without regions accept it.
	defaultRegion = "us-east-1"
)

// A Client accesses one folder of a bucket.
type Client struct {
	bucket backupspec.Bucket
	login  backupspec.S3Login
	http   *http.Client
}

// New returns a client. It keeps no connection open between requests.
func New(bucket backupspec.Bucket, login backupspec.S3Login) *Client {
	return &Client{bucket: bucket, login: login, http: &http.Client{
		Transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, DialContext: (&net.Dialer{Timeout: connectTimeout}).DialContext, TLSHandshakeTimeout: connectTimeout,
			ResponseHeaderTimeout: answerTimeout, ExpectContinueTimeout: continueTimeout, DisableKeepAlives: true, DisableCompression: true,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

// Put stores a file. It needs only the permission s3:PutObject.
func (c *Client) Put(ctx context.Context, name string, data []byte) error {
	resp, err := c.do(ctx, http.MethodPut, c.bucket.Folder+name, nil, data)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.Header.Get("ETag") == "" { // a web server, such as the console of a store, can accept every request
		return errNotS3
	}
	return nil
}

// Get copies a file to w, and returns its size.
func (c *Client) Get(ctx context.Context, name string, w io.Writer) (int64, error) {
	resp, err := c.do(ctx, http.MethodGet, c.bucket.Folder+name, nil, nil)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if resp.Header.Get("ETag") == "" {
		return 0, errNotS3
	}
	return io.Copy(w, resp.Body)
}

// List returns the names of the files in the folder that begin with prefix.
func (c *Client) List(ctx context.Context, prefix string) (names []string, err error) {
	query := url.Values{"list-type": {"2"}, "prefix": {c.bucket.Folder + prefix}, "delimiter": {"/"}}
	for range maxPages {
		resp, err := c.do(ctx, http.MethodGet, "", query, nil)
		if err != nil {
			return nil, err
		}
		var page struct {
			XMLName   xml.Name `xml:"ListBucketResult"`
			Keys      []string `xml:"Contents>Key"`
			Truncated bool     `xml:"IsTruncated"`
			Next      string   `xml:"NextContinuationToken"`
		}
		err = xml.NewDecoder(io.LimitReader(resp.Body, maxPage)).Decode(&page)
		if errors.Join(err, resp.Body.Close()) != nil || page.Truncated && page.Next == "" {
			return nil, cmp.Or(ctx.Err(), errNotS3)
		}
		for _, key := range page.Keys {
			names = append(names, strings.TrimPrefix(key, c.bucket.Folder))
		}
		if !page.Truncated {
			return names, nil
		}
		query.Set("continuation-token", page.Next)
	}
	return nil, fmt.Errorf("the list has more than %d pages", maxPages)
}

// do returns an answer with the status 200, or an error. If the login names no region, the store's refusal can supply it.
func (c *Client) do(ctx context.Context, method, key string, query url.Values, body []byte) (*http.Response, error) {
	resp, err := c.send(ctx, method, key, query, body, cmp.Or(c.login.Region, defaultRegion))
	if r, refused := errors.AsType[*refusal](err); refused && c.login.Region == "" && r.Region != "" && r.Region != defaultRegion {
		return c.send(ctx, method, key, query, body, r.Region)
	}
	return resp, err
}

func (c *Client) send(ctx context.Context, method, key string, query url.Values, body []byte, region string) (*http.Response, error) {
	address := url.URL{
		Scheme: c.bucket.Scheme, Host: c.bucket.Host, Path: strings.TrimSuffix("/"+c.bucket.Name+"/"+key, "/"), RawQuery: strings.ReplaceAll(query.Encode(), "+", "%20"),
	}
	req, err := http.NewRequestWithContext(ctx, method, address.String(), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	if method == http.MethodPut {
		sum := md5.Sum(body) //nolint:gosec // a bucket with Object Lock requires a checksum, and every store knows this one
		req.Header.Set("Content-MD5", base64.StdEncoding.EncodeToString(sum[:]))
		req.Header.Set("Content-Type", "application/octet-stream")
	}
	if len(body) > largeBody {
		req.Header.Set("Expect", "100-continue")
	}
	hash := sha256.Sum256(body)
	err = sigv4.New(func(o *v4.SignerOptions) { o.DisableDoublePathEscape, o.AddPayloadHashHeader = true, true }).SignRequest(&sigv4.SignRequestInput{
		Request: req, PayloadHash: hash[:], Service: "s3", Region: region,
		Credentials: credentials.Credentials{
			AccessKeyID: string(c.login.KeyID.Reveal()), SecretAccessKey: string(c.login.Key.Reveal()), SessionToken: string(c.login.Token.Reveal()),
		},
	})
	if err != nil {
		return nil, err
	}
	resp, err := c.http.Do(req)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return nil, failed.Err // the caller names the bucket
	}
	if err != nil || resp.StatusCode == http.StatusOK {
		return resp, err
	}
	defer resp.Body.Close()
	return nil, readRefusal(resp)
}
