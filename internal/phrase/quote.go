package phrase

import "strconv"

// QuotePattern is a regular expression for the messages that quote a command, an argument or the output of a program:
// those of this file, and [Unhealthy]. Its group is the quotation, which can contain a secret.
const QuotePattern = `(?:` + string(Unhealthy) + `: ` +
	`|` + string(HealthCommand) + `: ` +
	`|` + errorOutput +
	`|` + ErrorOutputKey + `\W` +
	`|` + credentialHelper + `\S+` + forRegistry + `\S+ ` +
	`|` + unexpectedArgument +
	`)(.+)`

// HealthCommand introduces the command of a health check.
const HealthCommand Label = "its health check is"

// ErrorOutputKey is the log attribute for the error output of an operator's program.
const ErrorOutputKey = "error_output"

const (
	errorOutput        = "error output "
	credentialHelper   = "credential helper "
	forRegistry        = " for registry "
	unexpectedArgument = "unexpected argument "
)

// ErrorOutput quotes a line of the error output of an operator's program.
func ErrorOutput(line string) string { return errorOutput + strconv.Quote(line) }

// CredentialHelper names a credential helper before its error.
func CredentialHelper(program, registry string) string {
	return credentialHelper + program + forRegistry + registry
}

// UnexpectedArgument quotes an argument that a command does not take, such as a word of SKEP_FLAGS with wrong quotes.
func UnexpectedArgument(arg string) string { return unexpectedArgument + strconv.Quote(arg) }
