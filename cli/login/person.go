package login

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"golang.org/x/oauth2"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/oidc"
	"github.com/skep-project/skep/internal/sealed"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// personTimeout limits the wait for a person. Then the command fails.
const personTimeout = 10 * time.Minute

// chooseIssuer returns the named issuer, that of the previous login, or the only one.
func (r *request) chooseIssuer(issuers []*modelv1.IssuerSpec, cluster id.ID) (*modelv1.IssuerSpec, error) {
	name := r.issuer
	if name == "" && r.previous != nil {
		name = r.previous.Issuer
	}
	var names []string
	for _, i := range issuers {
		if i.GetName() == name || r.issuer == "" && len(issuers) == 1 {
			return i, nil
		}
		names = append(names, i.GetName())
	}
	switch {
	case len(issuers) == 0:
		return nil, iostreams.WithHint(errors.New("login: the swarm has no issuer for people, and there is no token of a job"),
			"an admin adds one with: ctl issuer add --client-id ID NAME URL; "+jobHint(cluster))
	case r.issuer != "":
		return nil, iostreams.UsageError("--issuer %q: want one of the swarm's issuers for people: %s", r.issuer, strings.Join(names, ", "))
	}
	return nil, iostreams.UsageError("login: choose one of the swarm's issuers with --issuer: %s", strings.Join(names, ", "))
}

// describeProvider returns the settings that decide who receives the person's authorization code.
func describeProvider(issuer *modelv1.IssuerSpec) string {
	text := issuer.GetUrl() + " as " + issuer.GetClientId()
	if trust := issuer.GetTrust(); len(trust) > 0 {
		text += fmt.Sprintf(" with the CA %.16x", sha256.Sum256(slices.Concat(trust...)))
	}
	return text
}

// checkProvider returns an error if the swarm names another provider than at the previous login. A false swarm can name one
// that passes the browser on to the true provider, and so get the person's token for a key of its own.
func (r *request) checkProvider(provider string) error {
	if r.previous == nil || r.previous.Provider == "" || r.previous.Provider == provider {
		return nil
	}
	return iostreams.WithHint(fmt.Errorf("login: the swarm now names the provider %.300s, and the last login used %.300s", provider, r.previous.Provider),
		fmt.Sprintf(`ask an admin whether that is intended, and for the address; then run "ctl --context %s logout" and "ctl login ADDRESS"`, r.name))
}

// personToken lets the user log in at the provider, and returns the ID token.
func (r *request) personToken(ctx context.Context, issuer *modelv1.IssuerSpec, nonce string) (sealed.Secret, error) {
	if r.device && !issuer.GetDevice() {
		return sealed.Secret{}, iostreams.WithHint(fmt.Errorf("login: issuer %s does not allow the device flow", issuer.GetName()),
			"log in on a machine with a browser; an admin can allow it: ctl issuer update --device "+issuer.GetName())
	}
	limited, stop := context.WithTimeout(ctx, personTimeout)
	defer stop()
	answer, err := r.authorize(limited, issuer, nonce)
	switch {
	case ctx.Err() != nil:
		return sealed.Secret{}, ctx.Err()
	case limited.Err() != nil:
		return sealed.Secret{}, iostreams.WithHint(fmt.Errorf("login: gave up after %v waiting for the browser", personTimeout), "without a browser on this machine, use: ctl login --device")
	case err != nil:
		return sealed.Secret{}, fmt.Errorf("login: issuer %s: %w", issuer.GetName(), withoutBody(err))
	}
	token, _ := answer.Extra("id_token").(string)
	if !looksLikeToken(token) {
		return sealed.Secret{}, fmt.Errorf("login: issuer %s: its answer has no ID token", issuer.GetName())
	}
	return sealed.NewSecret([]byte(token)), nil
}

func (r *request) authorize(ctx context.Context, issuer *modelv1.IssuerSpec, nonce string) (*oauth2.Token, error) {
	web, err := oidc.NewClient(issuer.GetTrust(), nil)
	if err != nil {
		return nil, err
	}
	web.Timeout = r.timeout
	provider, err := oidc.Discover(ctx, web, issuer.GetUrl())
	if err != nil {
		return nil, err
	}
	conf := &oauth2.Config{
		ClientID: issuer.GetClientId(), ClientSecret: issuer.GetClientSecret(), Scopes: scopes(issuer, provider),
		Endpoint: oauth2.Endpoint{AuthURL: provider.AuthorizationURL, TokenURL: provider.TokenURL, DeviceAuthURL: provider.DeviceURL},
	}
	if conf.ClientSecret == "" { // with a secret, the library finds out where the provider wants it
		conf.Endpoint.AuthStyle = oauth2.AuthStyleInParams
	}
	ctx = context.WithValue(ctx, oauth2.HTTPClient, web)
	if r.device {
		return r.deviceFlow(ctx, conf)
	}
	return r.browserFlow(ctx, conf, issuer, nonce)
}

// scopes returns those of the issuer, or else the usual ones that the provider lists: some refuse others.
func scopes(issuer *modelv1.IssuerSpec, provider *oidc.Provider) []string {
	asked := issuer.GetScopes()
	if len(asked) == 0 {
		asked = slices.DeleteFunc([]string{"email", "profile", "groups"}, func(scope string) bool { return !slices.Contains(provider.Scopes, scope) })
	}
	return append([]string{"openid"}, slices.DeleteFunc(slices.Clone(asked), func(scope string) bool { return scope == "openid" })...)
}

// deviceFlow shows a code, and waits until the user has entered it on any machine (RFC 8628).
func (r *request) deviceFlow(ctx context.Context, conf *oauth2.Config) (*oauth2.Token, error) {
	if conf.Endpoint.DeviceAuthURL == "" {
		return nil, errors.New("the provider has no device flow")
	}
	var secret []oauth2.AuthCodeOption
	if conf.ClientSecret != "" {
		secret = append(secret, oauth2.SetAuthURLParam("client_secret", conf.ClientSecret))
	}
	code, err := conf.DeviceAuth(ctx, secret...)
	if err != nil {
		return nil, err
	}
	r.s.Info("open %.500s in a browser, and enter the code %.50s", code.VerificationURI, code.UserCode)
	answer, err := conf.DeviceAccessToken(ctx, code)
	if err != nil && !code.Expiry.IsZero() && !time.Now().Before(code.Expiry) {
		return nil, errors.New("the code has expired")
	}
	return answer, err
}

// withoutBody returns an error of oauth2 without the provider's answer, which can contain anything.
func withoutBody(err error) error {
	if refusal, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		if refusal.ErrorCode == "" {
			return fmt.Errorf("the provider answers with HTTP status %d", refusal.Response.StatusCode)
		}
		return providerError(url.Values{"error": {refusal.ErrorCode}, "error_description": {refusal.ErrorDescription}})
	}
	return err
}

// providerError returns the error in the parameters of an answer (RFC 6749, sections 4.1.2.1 and 5.2).
func providerError(answer url.Values) error {
	if text := answer.Get("error_description"); text != "" {
		return fmt.Errorf("the provider refuses with %.50s: %.300s", answer.Get("error"), text)
	}
	return fmt.Errorf("the provider refuses with %.50s", answer.Get("error"))
}
