package spec

import (
	"cmp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/internal/identityspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func identityFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "identity", Usage: "give each task a certificate of the service in " + identityspec.Dir + ", which its node renews; the other flags for the identity imply it"},
		list("identity-opt", "set `KEY=VALUE[,...]` for the identity: uid, gid and mode of the key, the signal after each renewal, the expiry of a certificate that is never renewed, "+
			"or login=true, with which a task can run \"ctl login\" for this swarm; an empty value removes the option"),
		text("identity-cmd", "run `COMMAND`, a line for the container's shell, after each renewal of the certificate"),
	}
}

// identity applies the flags for the identity. Options that they do not name stay as they are.
func (p *parser) identity(t *modelv1.TaskTemplate, addTokens string) {
	hasOptions := p.any("identity-opt", "identity-cmd", addTokens)
	switch {
	case p.f.IsSet("identity") && !p.f.Bool("identity"):
		p.check(!hasOptions, "--identity=false: cannot be used with the other flags for the identity")
		t.Identity = nil
		return
	case !hasOptions && !p.f.Bool("identity"):
		return
	}
	i := cmp.Or(t.GetIdentity(), &modelv1.ServiceIdentity{})
	for _, text := range p.trimmed("identity-opt") {
		for option := range strings.SplitSeq(text, ",") {
			key, value, hasValue := strings.Cut(option, "=")
			p.check(hasValue, "--identity-opt "+quote(option)+": want KEY=VALUE")
			if err := identityspec.SetOption(i, strings.TrimSpace(key), strings.TrimSpace(value)); err != nil && hasValue {
				p.refuse("identity-opt", option, err)
			}
		}
	}
	set(p, &i.Command, "identity-cmd", p.f.String)
	for _, token := range parseEach(p, addTokens, identityspec.ParseToken) {
		i.Tokens = append(withoutToken(i.GetTokens(), token.GetName()), token)
	}
	identityspec.SortTokens(i.GetTokens())
	t.Identity = i
}

// removeTokens applies --identity-token-rm.
func (p *parser) removeTokens(i *modelv1.ServiceIdentity) {
	for _, name := range p.trimmed("identity-token-rm") {
		if i != nil {
			i.Tokens = withoutToken(i.GetTokens(), name)
		}
	}
}

func withoutToken(tokens []*modelv1.IdentityToken, name string) []*modelv1.IdentityToken {
	return slices.DeleteFunc(tokens, func(t *modelv1.IdentityToken) bool { return t.GetName() == name })
}
