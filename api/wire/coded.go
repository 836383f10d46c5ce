package wire

import (
	_ "embed"
	"fmt"
	"strings"

	"bsmtpd/internal/i18n"
)

var (
	//go:embed coded_en.txt
	codedEN string
	//go:embed coded_nl.txt
	codedNL string
)

var codedCatalogs = map[string]i18n.Catalog{"en": i18n.Parse(codedEN), "nl": i18n.Parse(codedNL)}

// CodedText is a text for people, such as the warning of an action, as a code with arguments. The zero CodedText is
// empty in every language.
type CodedText struct {
	Code  string               `json:"code" doc:"such as quota-rejects; like any text for people, codes and their arguments may change"`
	Args  map[string]string    `json:"args,omitempty"`
	Parts map[string]CodedText `json:"parts,omitempty" doc:"the arguments that are texts themselves"`
}

// Coded returns the text with a code from coded_en.txt. args alternates the names and values of its arguments.
func Coded(code string, args ...any) CodedText {
	t := CodedText{Code: code, Args: map[string]string{}, Parts: map[string]CodedText{}}
	for i := 0; i+1 < len(args); i += 2 {
		name := fmt.Sprint(args[i])
		if part, ok := args[i+1].(CodedText); ok && !part.IsZero() {
			t.Parts[name] = part
		} else {
			t.Args[name] = fmt.Sprint(args[i+1])
		}
	}
	return t
}

// IsZero reports whether t is empty.
func (t CodedText) IsZero() bool { return t.Code == "" }

// String returns t in English.
func (t CodedText) String() string { return t.In("en") }

// In returns t in the language "en" or "nl". It returns "" for an unknown language or code.
func (t CodedText) In(lang string) string { return codedCatalogs[lang].Render(t.text()) }

func (t CodedText) text() i18n.Text {
	var args []any
	for name, value := range t.Args {
		args = append(args, name, value)
	}
	for name, part := range t.Parts {
		args = append(args, name, part.text())
	}
	return i18n.T(t.Code, args...)
}

// CodedTexts is a list of texts.
type CodedTexts []CodedText

// Strings returns each text in English.
func (list CodedTexts) Strings() []string { return list.render("en") }

// In returns the texts in a language, separated by semicolons.
func (list CodedTexts) In(lang string) string { return strings.Join(list.render(lang), "; ") }

func (list CodedTexts) render(lang string) (texts []string) {
	for _, t := range list {
		texts = append(texts, t.In(lang))
	}
	return texts
}
