package arch

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// hole stands for an operand in the text of a format or a concatenation.
const hole = "\x00"

var (
	formatVerb = regexp.MustCompile(`%(?:%|[-+# 0-9.]*(?:\[(\d+)\])?[a-zA-Z])`)
	// openCommand matches a text that ends within a command. Punctuation ends a command.
	openCommand = regexp.MustCompile(`\bctl ((?:[\w=:@.\x00/-]+ )*[\w=:@.\x00/-]*)$`)
	// beforeNode matches the beginning of a command that continues with a node, or else with a variable named service.
	// beforeValue matches one that continues with another value.
	beforeNode  = regexp.MustCompile(`^(?:node \S+ (?:.* )?|explain |.*--(?:node|to|object) )$`)
	beforeValue = regexp.MustCompile(`--(?:availability|label-add|label-rm|role) $`)
	// hostName matches the functions and fields that have the name that a node has chosen.
	hostName = regexp.MustCompile(`(?i)hostname|nodename|volumeNode\(`)
	// refName matches the names of functions, fields and parameters that have an id, a result of shell.NodeRef, or what the
	// user has typed.
	refName = regexp.MustCompile(`^(?:refs?|\w*Ref(?:s|Of)?|Short|String|ID|ShortID|idOf|idText)$`)
)

// checkedHosts lists the packages that name hosts in another way, each with the reason.
var checkedHosts = map[string]string{
	"cli/machine": "the name of a host is an address that parseAddress has accepted, or the result of shell.NodeRef",
}

// TestNoCommandToCopyHasTheNameThatANodeHasChosen reads each text that puts an operand into a command of ctl. No operand may be
// a host name, and one in the place of a node must be a reference.
func TestNoCommandToCopyHasTheNameThatANodeHasChosen(t *testing.T) {
	for _, s := range sources(t) {
		if s.test || isTestOnly(s.dir) || strings.HasSuffix(s.dir, "test") {
			continue
		}
		for _, operand := range unsafeOperands(s.file, checkedHosts[s.dir] == "") {
			t.Errorf("%s: %s is in a command to copy: use shell.NodeRef or display.NodeRef, and pass the result on as ref", s.at(operand), types.ExprString(operand))
		}
	}
}

func TestTheCheckOfCommandsFindsHostNames(t *testing.T) {
	for body, want := range map[string]int{
		`_ = "ctl node rm " + display.NodeRef(n)`:                                  0,
		`_ = "ctl node update --availability " + value + " " + ref`:                0,
		`_ = fmt.Sprintf("ctl service ps %s; it is on %s", name, NodeName(n))`:     0,
		`node := e.nodeRef(x); _ = "ctl explain " + node`:                          0,
		`_ = "ctl node rm " + n.Name`:                                              1,
		`_ = "see ctl node inspect --pretty " + name`:                              1,
		`ref := label(n); _ = "ctl explain " + ref`:                                1,
		`ref := NodeRef(n); if odd { ref = n.Name }; _ = "ctl node ps " + ref`:     1,
		`_ = fmt.Sprintf("on %s: ctl volume rm %[1]s/%s", name, volume)`:           1,
		`_ = fmt.Errorf("%d%%: ctl volume move --to %s data", count, name)`:        1,
		`on := d.GetHostname(); s.Info("ctl service ps --filter node=%s web", on)`: 1,
	} {
		file, err := parser.ParseFile(token.NewFileSet(), "", "package p; func f() {"+body+"}", parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		if got := unsafeOperands(file, true); len(got) != want {
			t.Errorf("%s: got %d unsafe operands, want %d", body, len(got), want)
		}
	}
}

// unsafeOperands returns the operands of commands that are host names. With needRefs, it also returns those in the place of a
// node that are no references.
func unsafeOperands(file *ast.File, needRefs bool) (found []ast.Expr) {
	for _, decl := range file.Decls {
		values := assignedValues(decl)
		ast.Inspect(decl, func(n ast.Node) bool {
			text, operands := templateOf(n)
			if !strings.Contains(text, "ctl ") {
				return true
			}
			parts := strings.Split(text, hole)
			for i, operand := range operands {
				command := openCommand.FindStringSubmatch(strings.Join(parts[:i+1], hole))
				if command == nil || slices.Contains(found, operand) {
					continue
				}
				isNode := beforeNode.MatchString(command[1]) && !beforeValue.MatchString(command[1]) && types.ExprString(operand) != "service" ||
					strings.HasPrefix(command[1], "volume ") && strings.HasPrefix(parts[i+1], "/")
				if slices.ContainsFunc(values.origins(operand), func(e ast.Expr) bool {
					return !isRef(e) && (isNode && needRefs || hostName.MatchString(types.ExprString(e)))
				}) {
					found = append(found, operand)
				}
			}
			return true
		})
	}
	return found
}

// templateOf returns the text of a concatenation or of a call with a format, with a hole for each operand.
func templateOf(n ast.Node) (text string, operands []ast.Expr) {
	switch n := n.(type) {
	case *ast.BinaryExpr:
		if n.Op == token.ADD {
			return concatenation(n)
		}
	case *ast.CallExpr:
		for i, arg := range n.Args {
			if format, own := concatenation(arg); len(own) == 0 && formatVerb.MatchString(format) {
				return formatted(format, n.Args[i+1:])
			}
		}
	}
	return "", nil
}

func concatenation(e ast.Expr) (text string, operands []ast.Expr) {
	if sum, ok := e.(*ast.BinaryExpr); ok && sum.Op == token.ADD {
		left, first := concatenation(sum.X)
		right, second := concatenation(sum.Y)
		return left + right, append(first, second...)
	}
	if literal, ok := e.(*ast.BasicLit); ok && literal.Kind == token.STRING {
		text, _ = strconv.Unquote(literal.Value)
		return strings.ReplaceAll(text, hole, ""), nil
	}
	return hole, []ast.Expr{e}
}

func formatted(format string, args []ast.Expr) (text string, operands []ast.Expr) {
	next := 0
	text = formatVerb.ReplaceAllStringFunc(format, func(verb string) string {
		if index, err := strconv.Atoi(formatVerb.FindStringSubmatch(verb)[1]); err == nil {
			next = index - 1
		}
		if verb == "%%" || next >= len(args) {
			return "%"
		}
		operands, next = append(operands, args[next]), next+1
		return hole
	})
	return text, operands
}

// assignments has the values of the local variables of a declaration, by name.
type assignments map[string][]ast.Expr

func assignedValues(decl ast.Decl) assignments {
	values := assignments{}
	ast.Inspect(decl, func(n ast.Node) bool {
		if a, ok := n.(*ast.AssignStmt); ok && len(a.Lhs) == len(a.Rhs) {
			for i, left := range a.Lhs {
				if name, ok := left.(*ast.Ident); ok {
					values[name.Name] = append(values[name.Name], a.Rhs[i])
				}
			}
		}
		return true
	})
	return values
}

// origins returns the values of a local variable, or else e itself.
func (a assignments) origins(e ast.Expr) []ast.Expr {
	if name, ok := e.(*ast.Ident); ok && len(a[name.Name]) > 0 {
		return a[name.Name]
	}
	return []ast.Expr{e}
}

// isRef reports whether e is a literal or has the name of a reference.
func isRef(e ast.Expr) bool {
	switch e := e.(type) {
	case *ast.BasicLit:
		return true
	case *ast.Ident:
		return refName.MatchString(e.Name)
	case *ast.SelectorExpr:
		return isRef(e.Sel)
	case *ast.CallExpr:
		return isRef(e.Fun)
	}
	return false
}
