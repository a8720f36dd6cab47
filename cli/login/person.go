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
	if r.issuer != "" && r.issuer != r.previous.Issuer {
		return iostreams.WithHint(fmt.Errorf("login: context %s is for issuer %s, and issuer %s has another provider or client: %.300s", r.name, r.previous.Issuer, r.issuer, provider),
			fmt.Sprintf("give it a context of its own: ctl login --name NAME --issuer %s %s", r.issuer, r.previous.Address))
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
	case refusalCode(err) == "invalid_scope":
		return sealed.Secret{}, iostreams.WithHint(fmt.Errorf("login: issuer %s: %w", issuer.GetName(), withoutBody(err)),
			"an admin can name the scopes that the client has: ctl issuer update --scope email --scope profile "+issuer.GetName())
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
		return r.deviceFlow(ctx, web, conf)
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

// A providerError is the error in the parameters of an answer (RFC 6749, sections 4.1.2.1 and 5.2).
type providerError url.Values

func (e providerError) Error() string {
	answer := url.Values(e)
	if text := answer.Get("error_description"); text != "" {
		return fmt.Sprintf("the provider refuses with %.50s: %.300s", answer.Get("error"), text)
	}
	return fmt.Sprintf("the provider refuses with %.50s", answer.Get("error"))
}

// refusalCode returns the code with which a provider has refused a request, or "".
func refusalCode(err error) string {
	answer, _ := errors.AsType[providerError](withoutBody(err))
	return url.Values(answer).Get("error")
}
