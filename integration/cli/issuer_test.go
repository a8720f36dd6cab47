package cli

import (
	"crypto/tls"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/skep-project/skep/manager/login/logintest"
)

// issuers has the issuer of each script that has started one.
var issuers sync.Map

// issuer implements these commands:
//
//	issuer start                        serves tokens at $ISSUER, and writes issuer.pem and keys.json
//	issuer holder NAME [CLAIM=VALUE...] sets the claims of the tokens from its runner and its page
//	issuer token FILE NAME [CLAIM=VALUE...] writes a token
//	issuer visit FILE                   opens the link in FILE as a browser does
//	issuer unseen DIR                   checks that no file below DIR has one of its tokens
func issuer(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) == 0 {
		ts.Fatalf("usage: issuer start|holder|token|visit|unseen ...")
	}
	if args[0] == "start" {
		startIssuer(ts)
		return
	}
	found, _ := issuers.Load(ts)
	switch i := found.(*logintest.Issuer); args[0] {
	case "holder":
		i.SetHolder(holder(args[1:]))
	case "token":
		ts.Check(os.WriteFile(ts.MkAbs(args[1]), []byte(i.Sign(holder(args[2:]))+"\n"), 0o600))
	case "visit":
		browser := http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}} //nolint:gosec // ctl verifies it
		resp, err := browser.Get(regexp.MustCompile(`https://\S+`).FindString(ts.ReadFile(args[1])))
		ts.Check(err)
		ts.Check(resp.Body.Close())
	case "unseen":
		checkUnseen(ts, i.Issued(), ts.MkAbs(args[1]))
	default:
		ts.Fatalf("issuer: unknown command %s", args[0])
	}
}

func startIssuer(ts *testscript.TestScript) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	ts.Check(err)
	i, stop := logintest.Start(l)
	issuers.Store(ts, i)
	ts.Defer(func() { stop(); issuers.Delete(ts) })
	ts.Setenv("ISSUER", i.URL)
	ts.Setenv("RUNNER_SECRET", logintest.RunnerSecret)
	ts.Check(os.WriteFile(ts.MkAbs("issuer.pem"), i.TrustPEM(), 0o600))
	ts.Check(os.WriteFile(ts.MkAbs("keys.json"), i.Keys(), 0o600))
}

func holder(args []string) logintest.Claims {
	c := logintest.Holders[args[0]]
	for _, pair := range args[1:] {
		name, value, _ := strings.Cut(pair, "=")
		c = c.With(logintest.Claims{name: value})
	}
	return c
}

func checkUnseen(ts *testscript.TestScript, tokens []string, dir string) {
	searched := 0
	ts.Check(filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		text := ts.ReadFile(path)
		for _, token := range tokens {
			if parts := strings.Split(token, "."); strings.Contains(text, parts[1]) || strings.Contains(text, parts[2]) {
				ts.Fatalf("%s contains a token", path)
			}
		}
		searched++
		return nil
	}))
	if searched == 0 || len(tokens) == 0 {
		ts.Fatalf("searched %d files for %d tokens", searched, len(tokens))
	}
}
