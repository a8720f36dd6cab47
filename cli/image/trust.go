package image

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/internal/textfile"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxKeyFile limits the file of a public key, in bytes.
const maxKeyFile = 16 << 10

const patternHelp = "PATTERN is REPOSITORY, PREFIX/*, * or REPOSITORY@DIGEST. Quote a *, because a shell replaces it. "

func trust(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "trust",
		Usage: "choose the repositories and signers of the images that services may get",
		Description: "With the first rule, the managers warn of a new image that the rules do not trust. After \"enforce\" they refuse it. " +
			"A change of the rules stops no task.",
		Subcommands: []*cli.Command{
			trustAdd(s), trustCheck(s), trustMode(s, "enforce", "refuse new images that the rules do not trust"),
			trustLs(s), trustRm(s), trustRoot(s), trustMode(s, "warn", "only warn of images that the rules do not trust"),
		},
	}
}

func forceFlag() cli.Flag {
	return &cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "make the change although the enforced rules then do not trust the image of a service"}
}

// signerFlags returns the flags that name signers. action begins their texts.
func signerFlags(action string) []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "key", Usage: action + " with the public key in `FILE`"},
		&cli.StringSliceFlag{Name: "identity", Usage: action + " with the identity `NAME`: the URL of a pipeline, which can end with * after / or in its ref, or an e-mail address"},
		&cli.StringSliceFlag{Name: "issuer", Usage: "the `URL` of the OpenID provider of --identity"},
		&cli.StringSliceFlag{Name: "source", Usage: "the repository whose pipeline calls --identity: `URL[@REF]`, which can end with * (default: the repository and the ref in --identity)"},
		forceFlag(), conn.TimeoutFlag(conn.AnswerTimeout),
	}
}

func trustAdd(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "add",
		Usage:     "add a rule, or add signers to one",
		ArgsUsage: "PATTERN",
		Description: patternHelp + "Only the most specific rule applies to an image, and one of its signers is enough. " +
			"A rule without signers trusts every image in its repositories. A rule for a digest needs no registry.",
		Flags: signerFlags("trust images that cosign has signed"),
		Action: func(c *cli.Context) error {
			rule, err := ruleOf(c)
			if err != nil {
				return err
			}
			return changeTrust(c, s, &controlv1.UpdateImageTrustRequest{Change: &controlv1.UpdateImageTrustRequest_Add{Add: rule}}, rule.GetPattern())
		},
	}
}

func trustRm(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "rm",
		Aliases:     []string{"remove"},
		Usage:       "remove a rule, or some of its signers",
		ArgsUsage:   "PATTERN",
		Description: patternHelp + "To replace a key: add the new one, sign the images, run \"ctl image trust check\", and remove the old one.",
		Flags: append([]cli.Flag{&cli.StringSliceFlag{Name: "signer", Usage: "remove only the signer that \"ctl image trust ls\" shows as `NAME`"}},
			signerFlags("remove only the signer")...),
		Action: func(c *cli.Context) error {
			rule, err := ruleOf(c)
			if err != nil {
				return err
			}
			for _, name := range c.StringSlice("signer") {
				rule.Signers = append(rule.Signers, &modelv1.ImageSigner{Name: name})
			}
			return changeTrust(c, s, &controlv1.UpdateImageTrustRequest{Change: &controlv1.UpdateImageTrustRequest_Remove{Remove: rule}}, rule.GetPattern())
		},
	}
}

func trustMode(s *iostreams.Streams, mode, usage string) *cli.Command {
	enforce := mode == "enforce"
	flags := []cli.Flag{conn.TimeoutFlag(conn.AnswerTimeout)}
	if enforce {
		flags = append([]cli.Flag{forceFlag()}, flags...)
	}
	return &cli.Command{
		Name: mode, Usage: usage, Flags: flags,
		Action: func(c *cli.Context) error {
			if c.Args().Present() {
				return iostreams.UsageError("image trust %s: it applies to all rules, and takes no argument", mode)
			}
			return changeTrust(c, s, &controlv1.UpdateImageTrustRequest{Change: &controlv1.UpdateImageTrustRequest_Enforce{Enforce: enforce}}, "Swarm updated.")
		},
	}
}

// ruleOf returns the rule with the pattern and the signers of a command line.
func ruleOf(c *cli.Context) (*modelv1.ImageRule, error) {
	if c.NArg() != 1 {
		return nil, iostreams.WithHint(iostreams.UsageError("%s: want one PATTERN, got %d arguments", iostreams.CommandPath(c.Command.HelpName), c.NArg()),
			"quote a pattern with *: 'docker.io/library/*'")
	}
	pattern, err := imagetrust.ParsePattern(c.Args().First())
	if err != nil {
		return nil, iostreams.UsageError("%v", err)
	}
	rule := &modelv1.ImageRule{Pattern: pattern}
	for _, path := range c.StringSlice("key") {
		signer := &modelv1.ImageSigner{Name: signerName(path)}
		file, err := textfile.Read(path, maxKeyFile)
		if err == nil {
			signer.PublicKey, err = imagetrust.DecodeKey(file)
		}
		if err != nil {
			return nil, iostreams.WithHint(iostreams.UsageError("--key: %v", err), `"cosign public-key --key KEY" prints the public key`)
		}
		rule.Signers = append(rule.Signers, signer)
	}
	if !c.IsSet("identity") && !c.IsSet("issuer") && !c.IsSet("source") {
		return rule, nil
	}
	signer, err := identityOf(c)
	rule.Signers = append(rule.Signers, signer)
	return rule, err
}

func identityOf(c *cli.Context) (*modelv1.ImageSigner, error) {
	issuers, identities, sources := c.StringSlice("issuer"), c.StringSlice("identity"), c.StringSlice("source")
	switch {
	case len(issuers) == 0 || len(identities) == 0:
		return nil, iostreams.WithHint(iostreams.UsageError("an identity needs --issuer and --identity"), "for GitHub Actions: --issuer https://token.actions.githubusercontent.com")
	case max(len(issuers), len(identities), len(sources)) > 1:
		return nil, iostreams.WithHint(iostreams.UsageError("want one --issuer, --identity and --source"), "repeat the command for each identity")
	}
	signer := &modelv1.ImageSigner{Issuer: issuers[0], Identity: identities[0], Source: strings.Join(sources, "")}
	if err := imagetrust.CheckIdentity(signer); err != nil {
		return nil, iostreams.UsageError("%v", err)
	}
	return signer, nil
}

// signerName returns the name of a key's file, in the characters that a signer may have.
func signerName(path string) string {
	return fmt.Sprintf("%.80s", regexp.MustCompile(`[^\w.@+-]+`).ReplaceAllString(filepath.Base(path), "-"))
}

// changeTrust sends a change and prints result.
func changeTrust(c *cli.Context, s *iostreams.Streams, req *controlv1.UpdateImageTrustRequest, result string) error {
	req.RequestId, req.Force = conn.RequestID(), c.Bool("force")
	return conn.With(s, func(ctx context.Context, _ *cli.Context, api *conn.Conn) error {
		api.Waiting("the swarm to change its rules for images")
		resp, err := conn.Change(ctx, api, controlv1.ControlClient.UpdateImageTrust, req)
		if err != nil {
			return err
		}
		s.Warnings(resp.GetWarnings())
		return s.Println("%s", result)
	})(c)
}

func readTrust(ctx context.Context, api *conn.Conn) (*modelv1.ImageTrust, error) {
	resp, err := conn.Read(ctx, api, controlv1.ControlClient.GetCluster, &controlv1.GetClusterRequest{})
	return resp.GetCluster().GetImageTrust(), err
}

var ruleTable = formatter.Table{
	Columns: []formatter.Column{{Field: "Pattern", Header: "PATTERN"}, {Field: "Mode", Header: "MODE"}, {Field: "Signers", Header: "SIGNERS"}},
	Default: []formatter.Cell{{Text: "{{.Pattern}}"}, {Text: "{{.Mode}}"}, {Text: "{{.Signers}}"}},
	Quiet:   "Pattern",
}

func trustLs(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:    "ls",
		Aliases: []string{"list"},
		Usage:   "list the rules",
		Flags:   append(formatter.ListFlags(), conn.StaleFlag(), conn.TimeoutFlag(conn.AnswerTimeout)),
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			all, err := readTrust(ctx, api)
			if err != nil {
				return err
			}
			var rows []formatter.Row
			for _, r := range all.GetRules() {
				rows = append(rows, formatter.Row{"Pattern": r.GetPattern(), "Signers": strings.Join(imagetrust.SignerNames(r), ", "), "Mode": imagetrust.Mode(all)})
			}
			return ruleTable.Print(s.Out, formatter.OptionsFrom(s, c), rows)
		}),
	}
}
