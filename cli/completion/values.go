package completion

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/shell"
)

// value returns the possible values of a flag. before is the part of the same word that
// precedes the value.
func (cur cursor) value(f cli.Flag, before, typed string) Result {
	d, ok := f.(cli.DocGenerationFlag)
	if !ok || !d.TakesValue() {
		return Result{Kind: Words, Words: withPrefix(before, words("true", "false"))}
	}
	switch usage := d.GetUsage(); {
	case strings.Contains(usage, "`FILE`") && before == "":
		return Result{Kind: Files}
	case strings.Contains(usage, "`DIR`") && before == "":
		return Result{Kind: Dirs}
	case strings.Contains(usage, "`NETWORK`"):
		cur.typed = typed // names compares it with ids
		return Result{Kind: Words, Words: withPrefix(before, cur.names("NETWORK", false))}
	case strings.Contains(usage, "`TEAM`"):
		return Result{Kind: Words, Words: withPrefix(before, cur.names("TEAM", false))}
	case strings.Contains(usage, "`SECRET`"):
		return Result{Kind: Words, Words: withPrefix(before, cur.names("SECRET", false))}
	case f.Names()[0] == "filter":
		return Result{Kind: Words, Words: withPrefix(before, cur.filter(usage, typed))}
	case f.Names()[0] == "format":
		return Result{Kind: Words, Words: withPrefix(before, words("json"))}
	default:
		return Result{Kind: Words, Words: withPrefix(before, words(choices(usage)...))}
	}
}

// enumeration matches a list of values at the beginning of a usage text: "a, b or c". remark
// matches what may follow each value in parentheses.
var (
	enumeration = lazy.Regexp(`^((?:[a-z-]+, )*)([a-z-]+) or ([a-z-]+)(?:$|[;:])`)
	remark      = lazy.Regexp(` \([^)]*\)`)
)

// choices returns the values that a usage text lists.
func choices(usage string) []string {
	m := enumeration().FindStringSubmatch(remark().ReplaceAllString(usage, ""))
	if m == nil {
		return nil
	}
	return append(strings.FieldsFunc(m[1], func(r rune) bool { return r == ',' || r == ' ' }), m[2], m[3])
}

// filterKeys matches the list of a filter's keys in a usage text.
var filterKeys = lazy.Regexp(`KEY is ((?:[a-z.!-]+, )*[a-z.!-]+(?: or [a-z.!-]+)?)`)

// filter returns the keys of a filter, or the values of a key that has few of them.
func (cur cursor) filter(usage, typed string) []Word {
	key, value, given := strings.Cut(typed, "=")
	m := filterKeys().FindStringSubmatch(usage)
	if m == nil {
		return nil
	}
	keys := strings.FieldsFunc(strings.ReplaceAll(m[1], " or ", ","), func(r rune) bool { return r == ',' || r == ' ' })
	if !given {
		var out []Word
		for _, k := range keys {
			out = append(out, Word{Text: k + "="})
		}
		return out
	}
	if !slices.Contains(keys, key) {
		return nil
	}
	cur.typed = value // names compares it with ids
	switch key {
	case "node":
		return withPrefix("node=", cur.names("NODE", false))
	case "service":
		return withPrefix("service=", cur.names("SERVICE", false))
	case "type":
		if cur.place.Leaf.Name == "ls" {
			return withPrefix("type=", words("custom", "builtin"))
		}
		return withPrefix("type=", words("swarm", "node", "service", "task", "user", "network", "secret", "config", "volume", "team", "issuer"))
	}
	return withPrefix(key+"=", words(formatter.FilterValues(key)...))
}

// argument returns the possible next arguments. The command's ArgsUsage lists the
// alternatives; one in capitals is a kind of object.
func (cur cursor) argument() Result {
	if cur.place.Leaf.ArgsUsage == "" {
		return Result{Kind: Words}
	}
	kinds := strings.Fields(cur.place.Leaf.ArgsUsage)
	at := len(cur.place.Args)
	last := strings.Trim(kinds[len(kinds)-1], "[]")
	switch {
	case at < len(kinds):
	case strings.HasSuffix(last, "..."):
		at = len(kinds) - 1
	default:
		return Result{Kind: Words}
	}
	r := Result{Kind: Words}
	for kind := range strings.SplitSeq(strings.TrimSuffix(strings.Trim(kinds[at], "[]"), "..."), "|") {
		name, _, assigned := strings.Cut(kind, "=")
		switch {
		case name == "FILE":
			r.Kind = Files
		case name == "DIR":
			r.Kind = Dirs
		case name == "TASK":
			if len(kinds[at]) == len("TASK") || strings.Contains(cur.typed, ".") { // otherwise the services are enough
				r.Words = append(r.Words, cur.tasks()...)
			}
		case name == "HOST" && cur.place.Path[0] == "lab":
			r.Words = append(r.Words, cur.names("LAB", false)...)
		case name == strings.ToLower(name):
			r.Words = append(r.Words, Word{Text: kind})
		default:
			r.Words = append(r.Words, cur.names(name, assigned)...)
		}
	}
	r.Words = slices.DeleteFunc(r.Words, func(w Word) bool { return slices.Contains(cur.place.Args, w.Text) })
	return r
}

// tasks returns the names of the running tasks of all nodes, with their nodes.
func (cur cursor) tasks() []Word {
	run := func(args ...string) string { return cur.Run(cur.ctx, slices.Concat(cur.place.Root, args)...) }
	nodes := strings.Fields(run("node", "ls", "--quiet"))
	if len(nodes) == 0 {
		return nil
	}
	var out []Word
	for text := range strings.Lines(run(slices.Concat([]string{"node", "ps", "--filter", "state=running", "--format", "{{.Name}}\t{{.Node}}"}, nodes)...)) {
		name, node, _ := strings.Cut(strings.TrimRight(text, "\n"), "\t")
		if shell.IsPlain(name) { // the task of a global service has the name of its node
			out = append(out, Word{Text: name, Description: node})
		}
	}
	return out
}

// names returns the names of the objects of a kind: for NODE, those that "ctl node ls"
// lists. If assigned is set, a value follows each name after "=". Ids are included if the
// typed text begins one.
func (cur cursor) names(kind string, assigned bool) []Word {
	noun, field := strings.ToLower(kind), "Name"
	if kind == "NODE" {
		field = "Hostname"
	}
	lists := slices.ContainsFunc(cur.App().Commands, func(c *cli.Command) bool {
		return c.Name == noun && slices.ContainsFunc(c.Subcommands, func(c *cli.Command) bool { return c.Name == "ls" })
	})
	if !lists {
		return nil
	}
	format := "{{." + field + "}}"
	if kind == "NODE" || kind == "SERVICE" || kind == "NETWORK" || kind == "SECRET" || kind == "CONFIG" {
		format += "\t{{.ID}}"
	}
	after := ""
	if assigned {
		after = "="
	}
	var out []Word
	for text := range strings.Lines(cur.Run(cur.ctx, slices.Concat(cur.place.Root, []string{noun, "ls", "--format", format})...)) {
		name, id, _ := strings.Cut(strings.TrimRight(text, "\n"), "\t")
		if kind == "NODE" { // bash puts a word into the command line as it is
			name = shell.NodeRef(name, id)
		}
		out = append(out, Word{Text: name + after, Description: id})
		if cur.typed != "" && id != "" && !strings.HasPrefix(name, cur.typed) {
			out = append(out, Word{Text: id + after, Description: name})
		}
	}
	return out
}

func words(texts ...string) []Word {
	var out []Word
	for _, t := range texts {
		out = append(out, Word{Text: t})
	}
	return out
}

// withPrefix adds the prefix before to each word.
func withPrefix(before string, list []Word) []Word {
	for i := range list {
		list[i].Text = before + list[i].Text
	}
	return list
}
