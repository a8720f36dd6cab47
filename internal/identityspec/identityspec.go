// Package identityspec has the rules for the identity of a service: its options, and the settings of the swarm.
//
// Package ca/serviceca signs, and package agent/workload gives the results to containers.
//
// Invariant: it is pure, so clients get the same result as the managers.
package identityspec

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/sys/signal"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/lazy"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Dir has the files in a container, and Socket is the name of the one for SPIFFE's Workload API.
const (
	Dir    = "/run/identity"
	Socket = "spiffe.sock"
)

// A task with the option login has the directory LoginDir below Dir, with the files LoginToken and LoginAddress. The variable
// LoginVariable has the path of that directory, which tells ctl that it runs in such a task. CtlDir has the ctl of the node.
const (
	LoginDir      = "login"
	LoginToken    = "token"
	LoginAddress  = "address"
	LoginVariable = "SKEP_TASK_LOGIN"
	CtlDir        = "/.skep-bin"
)

// The lifetimes of tokens: those in files, and those from the Workload API.
const (
	FileTokenLife = time.Hour
	TokenLife     = 10 * time.Minute
)

// A setting beyond one of these limits is refused.
const (
	MinExpiry    = time.Minute
	MaxExpiry    = 90 * 24 * time.Hour
	maxTokens    = 8
	maxAudiences = 8
	maxCommand   = 4 << 10
)

var (
	tokenName = lazy.Regexp(`^[a-zA-Z0-9][\w.-]{0,62}$`)
	audience  = lazy.Regexp(`^[!-~]{1,255}$`)
)

// Complete adds the faults of the identity of a template, and sorts its tokens. The caller must own t.
func Complete(f *faults.List, t *modelv1.TaskTemplate) {
	i := t.GetIdentity()
	if i == nil {
		return
	}
	f.Check(max(i.GetUid(), i.GetGid()) <= math.MaxInt32, "identity: want a uid and a gid of at most %d", math.MaxInt32)
	f.Check(i.GetMode()&^0o666 == 0, "identity: mode %04o: want only the permissions to read and write", i.GetMode())
	if name := i.GetSignal(); name != "" {
		sig, err := signal.ParseSignal(name)
		f.Check(err == nil, "identity: signal %q: want a name such as HUP", faults.Truncate(name))
		f.Check(sig != signal.SignalMap["KILL"] && sig != signal.SignalMap["STOP"],
			"identity: signal %q: no program can handle it, so a rotation would stop all tasks at once", faults.Truncate(name))
	}
	f.Check(len(i.GetCommand()) <= maxCommand && !strings.ContainsRune(i.GetCommand(), 0), "identity: want a command of at most %d bytes, without a zero byte", maxCommand)
	expiry := time.Duration(i.GetExpiry())
	f.Check(expiry == 0 || expiry >= MinExpiry && expiry <= MaxExpiry, "identity: expiry %v: want %v to %v", expiry, MinExpiry, MaxExpiry)
	completeTokens(f, i.GetTokens())
	checkUnused(f, t, Dir)
	if i.GetLogin() {
		checkUnused(f, t, CtlDir)
	}
}

// checkUnused adds a fault for each mount, secret and config in a directory of the identity.
func checkUnused(f *faults.List, t *modelv1.TaskTemplate, dir string) {
	for _, m := range t.GetContainer().GetMounts() {
		f.Check(!strings.HasPrefix(path.Clean(m.GetTarget())+"/", dir+"/"), "mount at %q: the files of the identity are in %s", faults.Truncate(m.GetTarget()), dir)
	}
	for _, r := range slices.Concat(t.GetSecrets(), t.GetConfigs()) {
		f.Check(!strings.HasPrefix(path.Clean(r.GetTarget())+"/", dir+"/"), "secret or config %s: the files of the identity are in %s", faults.Truncate(r.GetName()), dir)
	}
}

// CountFileTokens returns how many files with a token each task gets.
func CountFileTokens(i *modelv1.ServiceIdentity) int {
	if i.GetLogin() {
		return len(i.GetTokens()) + 1
	}
	return len(i.GetTokens())
}

func completeTokens(f *faults.List, tokens []*modelv1.IdentityToken) {
	if len(tokens) > maxTokens {
		f.Check(false, "identity: %d tokens: at most %d", len(tokens), maxTokens)
		return
	}
	SortTokens(tokens)
	for n, t := range tokens {
		what := fmt.Sprintf("identity: token %q", faults.Truncate(t.GetName()))
		f.Check(tokenName().MatchString(t.GetName()), "%s: want a name of at most 63 letters, digits and . _ -", what)
		f.Check(n == 0 || tokens[n-1].GetName() != t.GetName(), "%s: given twice", what)
		f.AddError(what, CheckAudience(t.GetAudience()))
	}
}

// SortTokens gives tokens the order in which the managers store them.
func SortTokens(tokens []*modelv1.IdentityToken) {
	slices.SortFunc(tokens, func(a, b *modelv1.IdentityToken) int { return cmp.Compare(a.GetName(), b.GetName()) })
}

// CheckAudience returns an error unless a token can have this audience.
func CheckAudience(names []string) error {
	if len(names) == 0 || len(names) > maxAudiences || slices.ContainsFunc(names, func(name string) bool { return !audience().MatchString(name) }) {
		return fmt.Errorf("want 1 to %d audiences of at most 255 ASCII characters, without spaces", maxAudiences)
	}
	return nil
}

// KeyMode returns the mode of the files with a key or a token.
func KeyMode(i *modelv1.ServiceIdentity) uint32 {
	if i.GetMode() == 0 && i.Gid != nil {
		return 0o440
	}
	return cmp.Or(i.GetMode(), 0o400)
}

// KeyOwner returns the owner and the group of these files in a container whose process has uid and gid.
func KeyOwner(i *modelv1.ServiceIdentity, uid, gid uint32) (owner, group uint32) {
	if i.Uid == nil && i.Gid == nil {
		return uid, gid
	}
	return i.GetUid(), i.GetGid()
}

// OptionKeys are those of SetOption.
var OptionKeys = []string{"uid", "gid", "mode", "signal", "expiry", "login"}

// SetOption sets an option of --identity-opt. An empty value removes it.
func SetOption(i *modelv1.ServiceIdentity, key, value string) (err error) {
	switch key {
	case "uid":
		i.Uid, err = parseID(value)
	case "gid":
		i.Gid, err = parseID(value)
	case "mode":
		mode, wrong := strconv.ParseUint(cmp.Or(value, "0"), 8, 9)
		if i.Mode = uint32(mode); wrong != nil {
			err = errors.New("want an octal number, such as 0440")
		}
	case "signal":
		i.Signal = value
	case "expiry":
		d, wrong := time.ParseDuration(cmp.Or(value, "0"))
		if i.Expiry = int64(d); wrong != nil {
			err = errors.New("want a duration, such as 720h")
		}
	case "login":
		if i.Login, err = strconv.ParseBool(cmp.Or(value, "false")); err != nil {
			err = errors.New("want true or false")
		}
	default:
		return fmt.Errorf("unknown option %q: want one of %s", faults.Truncate(key), strings.Join(OptionKeys, ", "))
	}
	if err != nil {
		return fmt.Errorf("%s: %w", key, err)
	}
	return nil
}

func parseID(text string) (*uint32, error) {
	if text == "" {
		return nil, nil
	}
	n, err := strconv.ParseUint(text, 10, 31)
	if err != nil {
		return nil, errors.New("want a number")
	}
	return new(uint32(n)), nil
}

// Options returns the options that are set, as KEY=VALUE.
func Options(i *modelv1.ServiceIdentity) (all []string) {
	add := func(isSet bool, format string, value any) {
		if isSet {
			all = append(all, fmt.Sprintf(format, value))
		}
	}
	add(i.Uid != nil, "uid=%d", i.GetUid())
	add(i.Gid != nil, "gid=%d", i.GetGid())
	add(i.GetMode() != 0, "mode=%04o", i.GetMode())
	add(i.GetSignal() != "", "signal=%s", i.GetSignal())
	add(i.GetExpiry() != 0, "expiry=%v", time.Duration(i.GetExpiry()))
	add(i.GetLogin(), "login=%t", true)
	return all
}

// ParseToken parses "name=NAME,audience=AUDIENCE[,audience=…]".
func ParseToken(text string) (*modelv1.IdentityToken, error) {
	t, errForm := &modelv1.IdentityToken{}, errors.New("want name=NAME,audience=AUDIENCE")
	for field := range strings.SplitSeq(text, ",") {
		switch key, value, _ := strings.Cut(field, "="); key {
		case "name":
			t.Name = value
		case "audience":
			t.Audience = append(t.Audience, value)
		default:
			return nil, errForm
		}
	}
	if t.GetName() == "" || len(t.GetAudience()) == 0 {
		return nil, errForm
	}
	return t, nil
}
