package endpoint

import (
	"encoding/json"
	"regexp"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/wire"
	"bsmtpd/filter/classifier"
)

// quotedWords matches, in a JSON string, the classifier's signal from its first quoted word. The group is what ends the
// signal: its points (see policy.FormatSignals) or the end of the string.
var quotedWords = regexp.MustCompile(classifier.QuotedWordsMarker + `'(?:[^"\\]|\\.)*?( [(\[]-?\d+\.\d[)\]]|")`)

// HideWords is a huma.Transformer for the help desk and support. It removes the text that the classifier quotes from a
// subject or body. It applies to whole responses, because reasons, SMTP replies, bounces and abuse evidence all repeat
// these words.
func HideWords(ctx huma.Context, _ string, v any) (any, error) {
	if !CallerOf(ctx.Context()).HasHelpdeskRole() {
		return v, nil
	}
	text, err := wire.AppendLine(nil, v)
	if err != nil || !quotedWords.Match(text) {
		return v, err
	}
	return json.RawMessage(quotedWords.ReplaceAll(text, []byte("words hidden$1"))), nil
}
