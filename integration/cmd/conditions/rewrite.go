package main

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/parser"
	"go/printer"
	"go/token"
	"go/types"
)

// removedVariable has the number of the condition that a run of the tests lacks, from 1.
const removedVariable = "REMOVED_CONDITION"

// A rewriter gives each condition in the files of a package a switch.
type rewriter struct {
	pkg string
	// conditions has the position and the text of each.
	conditions []string
}

// An operand is a condition, with the operator that joins it to others.
type operand struct {
	expr *ast.Expr
	op   token.Token
}

func (r *rewriter) rewrite(path string) ([]byte, error) {
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, path, nil, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	r.pkg = file.Name.Name
	for _, o := range operands(file) { // outer ones come first, so their text has no switches yet
		r.conditions = append(r.conditions, fmt.Sprintf("%s: %s %s", positions.Position((*o.expr).Pos()), o.op, types.ExprString(*o.expr)))
		comparison, op := "==", token.LOR
		if o.op == token.LOR {
			comparison, op = "!=", token.LAND
		}
		guard := ast.NewIdent(fmt.Sprintf(`removedCondition %s "%d"`, comparison, len(r.conditions)))
		*o.expr = &ast.ParenExpr{X: &ast.BinaryExpr{X: guard, Op: op, Y: &ast.ParenExpr{X: *o.expr}}}
	}
	var out bytes.Buffer
	err = printer.Fprint(&out, positions, file)
	return out.Bytes(), err
}

func operands(file *ast.File) (all []operand) {
	add := func(e *ast.Expr, op token.Token) {
		if !isLogical(ast.Unparen(*e)) { // else its own operands count
			all = append(all, operand{e, op})
		}
	}
	for node := range ast.Preorder(file) {
		if b, _ := node.(*ast.BinaryExpr); isLogical(node) {
			add(&b.X, b.Op)
			add(&b.Y, b.Op)
		}
		for _, e := range alternatives(node) {
			add(e, token.LOR)
		}
	}
	return all
}

func isLogical(node ast.Node) bool {
	b, is := node.(*ast.BinaryExpr)
	return is && (b.Op == token.LAND || b.Op == token.LOR)
}

// alternatives returns the expressions that share a case, if node is a switch without a tag.
func alternatives(node ast.Node) (all []*ast.Expr) {
	s, is := node.(*ast.SwitchStmt)
	if !is || s.Tag != nil {
		return nil
	}
	for _, clause := range s.Body.List {
		if list := clause.(*ast.CaseClause).List; len(list) > 1 {
			for i := range list {
				all = append(all, &list[i])
			}
		}
	}
	return all
}

// declaration returns the file with the variable that the switches read.
func (r *rewriter) declaration() []byte {
	return fmt.Appendf(nil, "package %s\nimport \"os\"\nvar removedCondition = os.Getenv(%q)\n", r.pkg, removedVariable)
}
