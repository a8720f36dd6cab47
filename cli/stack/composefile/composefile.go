// Package composefile reads stack files, which have the format of docker compose.
//
// It accepts text in the encodings of package textfile, checks the syntax and the types of all settings,
// and replaces variables. compose-go merges the files and brings their settings into one form; package
// stackspec gives them a meaning.
//
// Invariants: every error names the file, and the line if there is one. One run reports all errors of the
// syntax, or of the types. Read measures what the files expand to before anything expands them without a limit.
package composefile

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/sirupsen/logrus"
	"go.yaml.in/yaml/v4"
)

// projectName replaces the name of a project, which is not used: stackspec builds the names of objects.
const projectName = "stack"

// Options selects stack files.
type Options struct {
	// Paths are the stack files; settings of later ones win. "-" is standard input. Other files that a
	// stack file names are relative to the directory of the first one.
	Paths []string
	// ReadText reads the text of a file, as iostreams.Streams.ReadText does.
	ReadText func(path string, limit int) ([]byte, error)
	// Environ is the environment as KEY=VALUE. Its variables win over those in the file .env beside the
	// first stack file.
	Environ []string
}

// A File contains the merged stack files.
type File struct {
	details   types.ConfigDetails
	documents []document
	outline
	// envWarnings are about the file .env, and envBudget is what it uses of the limits.
	envWarnings []string
	envBudget   budget
	// LeftOut contains the paths of the settings that Project does not have because their types are wrong.
	LeftOut [][]string
}

// Read reads the stack files and checks their syntax, their size and the types of their settings. If only some types are wrong, it
// returns the file with the error. The caller can then look for more errors, but must not use the file for anything else.
func Read(o Options) (*File, error) {
	dir := "."
	if o.Paths[0] != "-" {
		dir = filepath.Dir(o.Paths[0])
	}
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	discardLogs()
	f := &File{details: types.ConfigDetails{WorkingDir: dir}}
	if err := f.readEnvironment(filepath.Join(dir, ".env"), o.Environ); err != nil {
		return nil, err
	}
	if err := f.addAll(o); err != nil {
		return nil, err
	}
	if err := f.checkTypes(); err != nil {
		if len(f.LeftOut) == 0 {
			return nil, err
		}
		return f, err
	}
	if err := errors.Join(f.checkSpaces(), f.checkTopLevel()); err != nil {
		return nil, err
	}
	return f, nil
}

// addAll adds the stack files if their syntax is valid and they are within the limits.
func (f *File) addAll(o Options) (err error) {
	var faults []error
	documents := make([][]document, len(o.Paths))
	for i, path := range o.Paths {
		name := path
		text, err := o.ReadText(path, maxBytes)
		if path == "-" {
			name = "standard input"
		} else if absolute, err := filepath.Abs(path); err == nil {
			path = absolute // compose-go compares it with the files that services extend
		}
		if err == nil {
			documents[i], err = parse(name, text)
		}
		faults = append(faults, err)
		f.details.ConfigFiles = append(f.details.ConfigFiles, types.ConfigFile{Filename: path, Content: text})
	}
	if err := errors.Join(faults...); err != nil {
		return err
	}
	f.documents = slices.Concat(documents...)
	if f.outline, err = f.measure(f.details.Environment, false); err != nil {
		return err
	}
	for i, file := range f.details.ConfigFiles {
		f.details.ConfigFiles[i].Content = keepLiterals(file.Content, documents[i])
	}
	return nil
}

// LookupEnv returns a variable of the environment or of the file .env.
func (f *File) LookupEnv(name string) (string, bool) { return f.details.LookupEnv(name) }

// discardLogs turns off the logger of compose-go, which warns about the key version, and about variables
// that are not set. Warnings does that with their lines.
var discardLogs = sync.OnceFunc(func() { logrus.SetOutput(io.Discard) })

// Project returns the merged project. Services have all profiles, and the variables of their environment files are not
// read yet. If only the values of variables have wrong types, it returns the project without these settings, with the
// error.
func (f *File) Project(ctx context.Context) (project *types.Project, err error) {
	defer f.recoverPanic(&err)
	if err := f.checkValues(); err != nil {
		return nil, err
	}
	project, err = f.load(ctx)
	if err == nil {
		return project, nil
	}
	fault := f.locate(err)
	var paths [][]string
	for _, m := range wrongValue().FindAllStringSubmatch(err.Error(), -1) {
		paths = append(paths, strings.Split(m[1], "."))
	}
	if len(paths) == 0 || !f.leaveOut(paths) {
		return nil, fault
	}
	if project, err = f.load(ctx); err != nil {
		return nil, errors.Join(fault, f.locate(err))
	}
	return project, fault
}

// checkValues returns the errors that depend on the values of variables.
func (f *File) checkValues() error {
	if err := f.checkVariables(); err != nil {
		return err
	}
	return errors.Join(f.checkChoices(), f.checkAccess())
}

// load does the work of loader.LoadWithContext, which cannot be used: it takes labels, variables and options whose names begin
// with "x-" for extensions, and replaces them by one with the name "#extensions".
func (f *File) load(ctx context.Context) (*types.Project, error) {
	details := f.copyDetails()
	model, err := f.loadModel(ctx, details, false)
	if err != nil {
		return nil, err
	}
	groupExtensions(model, reflect.TypeFor[types.Project]())
	project := &types.Project{Name: projectName, WorkingDir: details.WorkingDir, Environment: details.Environment}
	if err := loader.Transform(model, project); err != nil {
		return nil, err
	}
	return project.WithServicesLabelsResolved(false)
}

// loadModel returns the merged files, which must have this outline.
func (o outline) loadModel(ctx context.Context, details types.ConfigDetails, keepVariables bool) (map[string]any, error) {
	model, err := loader.LoadModelWithContext(ctx, details, withoutNames, withOneLetterVolumes, func(o *loader.Options) {
		o.SkipInterpolation, o.SkipValidation = keepVariables, keepVariables // its schema refuses variables in settings with fixed values
		o.MaxNodeVisits = maxValues
	})
	if err != nil {
		return nil, err
	}
	delete(model, "name") // Docker refuses it in stack files
	o.dropReplacedPorts(model)
	return model, nil
}

// Merged returns the merged files as YAML that can be deployed: it writes a dollar sign of a value as "$$". With
// variables set, it does not replace the variables.
func (f *File) Merged(ctx context.Context, variables bool) (text []byte, err error) {
	defer f.recoverPanic(&err)
	details, outline := f.copyDetails(), f.outline
	if variables {
		details.Environment = types.Mapping{}
		outline, err = f.measure(details.Environment, true) // the paths of other files can be different ones
	} else {
		err = f.checkValues()
	}
	if err != nil {
		return nil, err
	}
	model, err := outline.loadModel(ctx, details, variables)
	if err != nil {
		return nil, f.locate(err)
	}
	delete(model, "version")
	dropAnchorHolders(model)
	hideData(model)
	if !variables {
		escapeDollars(model)
	}
	return yaml.Marshal(model)
}

// hideData removes the data that compose-go adds to secrets and configs that come from variables.
func hideData(model map[string]any) {
	for _, kind := range []string{"secrets", "configs"} {
		all, _ := model[kind].(map[string]any)
		for _, one := range all {
			if object, ok := one.(map[string]any); ok && object["environment"] != nil {
				delete(object, types.SecretConfigXValue)
				delete(object, "content")
			}
		}
	}
}

// escapeDollars doubles the dollar signs in all texts below value, and returns it.
func escapeDollars(value any) any {
	switch value := value.(type) {
	case string:
		return strings.ReplaceAll(value, "$", "$$")
	case map[string]any:
		for key, item := range value {
			value[key] = escapeDollars(item)
		}
	case []any:
		for i, item := range value {
			value[i] = escapeDollars(item)
		}
	}
	return value
}

// recoverPanic turns a panic of compose-go into an error. compose-go panics if a file that a service extends has
// values of the wrong types.
func (f *File) recoverPanic(err *error) {
	if cause := recover(); cause != nil {
		*err = fmt.Errorf("%s: a part of the file, or of a file that it includes or extends, has the wrong form: %v", f.documents[0].file, cause)
	}
}

// copyDetails returns a copy of the details, because the loader changes the environment.
func (f *File) copyDetails() types.ConfigDetails {
	details := f.details
	details.Environment = maps.Clone(details.Environment)
	return details
}

// withoutNames keeps compose-go from giving objects the names of docker compose.
func withoutNames(o *loader.Options) {
	o.SetProjectName(projectName, true)
	o.SkipNormalization = true
}
