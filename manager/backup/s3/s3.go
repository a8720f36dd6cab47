// Package s3 stores, lists and reads the backups of a swarm in an S3 bucket. Create a [Client] with [New].
//
// AWS's library signs the requests. A client repeats a request after a brief failure of the store, and leaves longer outages to the
// scheduler of backups.
//
// Invariants: a client uses only the credentials that it was given, and contacts only the host of its bucket, or the proxy in the
// environment of the process. Errors contain no credentials, and of an answer only its status and error code, because every
// viewer of the swarm can read them.
package s3

import (
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/backupspec"
)

const (
	// connectTimeout limits the connection and its handshake, and answerTimeout the wait for an answer. Then the request fails.
	connectTimeout = 10 * time.Second
	answerTimeout  = time.Minute
	// maxPage limits one page of a list in bytes, and maxPages the pages, each of 1000 files. A longer list fails.
	maxPage  = 4 << 20
	maxPages = 1000
)

// A Client accesses one folder of a bucket.
type Client struct {
	bucket backupspec.Bucket
	login  backupspec.S3Login
	http   *http.Client
	// pause is the time between two attempts of a request.
	pause time.Duration
}

// New returns a client. It keeps no connection open between requests.
func New(bucket backupspec.Bucket, login backupspec.S3Login) *Client {
	return &Client{bucket: bucket, login: login, pause: retryPause, http: &http.Client{
		Transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, DialContext: (&net.Dialer{Timeout: connectTimeout}).DialContext, TLSHandshakeTimeout: connectTimeout,
			ResponseHeaderTimeout: answerTimeout, ExpectContinueTimeout: continueTimeout, DisableKeepAlives: true, DisableCompression: true,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

// Put stores a new file. If the name is taken, a store with conditional writes keeps its file, and Put returns [ErrExists]. That file
// can be the result of an attempt whose answer was lost. Put needs only the permission s3:PutObject.
func (c *Client) Put(ctx context.Context, name string, data []byte) error {
	r := request{method: http.MethodPut, key: c.bucket.Folder + name, body: data, onlyNew: true}
	err := c.do(ctx, r, requireETag)
	if refused, ok := errors.AsType[*refusal](err); ok && refused.mayRejectCondition() {
		r.onlyNew = false
		err = c.do(ctx, r, requireETag)
	}
	if hasStatus(err, http.StatusPreconditionFailed) {
		return ErrExists
	}
	return err
}

// requireETag tells a store from a web server, such as the console of a store, which can accept every request.
func requireETag(resp *http.Response) error {
	if resp.Header.Get("ETag") == "" {
		return errNotS3
	}
	return nil
}

// A File describes a downloaded file.
type File struct {
	Size int64
	// Written is the time of the last write by the clock of the store, or zero if the store does not tell it.
	Written time.Time
}

// Get copies a file to w. If the connection breaks, Get reads the file again, and skips the bytes that w already has.
func (c *Client) Get(ctx context.Context, name string, w io.Writer) (f File, err error) {
	var etag string
	err = c.do(ctx, request{method: http.MethodGet, key: c.bucket.Folder + name}, func(resp *http.Response) error {
		if err := requireETag(resp); err != nil {
			return err
		}
		if f.Size > 0 && resp.Header.Get("ETag") != etag {
			return errors.New("the file was replaced during the download; repeat the command")
		}
		etag = resp.Header.Get("ETag")
		f.Written, _ = http.ParseTime(resp.Header.Get("Last-Modified"))
		if _, err := io.CopyN(io.Discard, resp.Body, f.Size); err != nil {
			return err
		}
		n, err := io.Copy(w, resp.Body)
		f.Size += n
		return err
	})
	return f, err
}

// List returns the names of the files in the folder that begin with prefix.
func (c *Client) List(ctx context.Context, prefix string) (names []string, err error) {
	query := url.Values{"list-type": {"2"}, "prefix": {c.bucket.Folder + prefix}, "delimiter": {"/"}}
	for range maxPages {
		var page listPage
		err := c.do(ctx, request{method: http.MethodGet, query: query}, func(resp *http.Response) (err error) {
			page, err = readPage(resp.Body)
			return err
		})
		if errors.Is(err, errNotS3) || hasStatus(err, http.StatusForbidden) || hasStatus(err, http.StatusNotFound) {
			return nil, c.explainHost(err)
		} else if err != nil {
			return nil, err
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

type listPage struct {
	XMLName   xml.Name `xml:"ListBucketResult"`
	Keys      []string `xml:"Contents>Key"`
	Truncated bool     `xml:"IsTruncated"`
	Next      string   `xml:"NextContinuationToken"`
}

func readPage(body io.Reader) (page listPage, err error) {
	text, err := io.ReadAll(io.LimitReader(body, maxPage))
	if err != nil {
		return page, err
	}
	if xml.Unmarshal(text, &page) != nil || page.Truncated && page.Next == "" {
		return page, errNotS3
	}
	return page, nil
}

// CheckListed returns an error unless [Client.List] with the prefix finds the file with the name. It accepts a refusal with the
// status 403, because credentials that can only write are enough for uploads. A list can lag behind an upload, so CheckListed asks again
// for a missing file.
func (c *Client) CheckListed(ctx context.Context, prefix, name string) error {
	for attempt := 1; ; attempt++ {
		names, err := c.List(ctx, prefix)
		switch {
		case hasStatus(err, http.StatusForbidden) && c.hostHasBucket() && strings.HasSuffix(c.bucket.Host, ".amazonaws.com"):
			return err // at this store, such a host name is always a mistake
		case hasStatus(err, http.StatusForbidden), slices.Contains(names, name):
			return nil
		case err != nil:
			return err
		case !c.awaitRetry(ctx, attempt):
			return c.explainHost(errors.New("the list of the bucket does not have the file"))
		}
	}
}

func (c *Client) hostHasBucket() bool {
	return strings.HasPrefix(c.bucket.Host, strings.ToLower(c.bucket.Name)+".")
}

// explainHost adds advice to the error of a list if the bucket is also in the host name. A store then takes the whole path as the
// name of a file, so it accepts uploads, and finds nothing to list.
func (c *Client) explainHost(err error) error {
	if !c.hostHasBucket() {
		return err
	}
	return fmt.Errorf("%w; if the host name contains the bucket, remove it there, and find earlier uploads in the folder %s/%s", err, c.bucket.Name, c.bucket.Folder)
}
