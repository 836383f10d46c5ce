package staff

import (
	"slices"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// withWarnings returns n with the API's warnings about a change that has no effect or only a partial one.
func withWarnings(n web.Note, warnings []string) web.Note {
	if warnings = slices.DeleteFunc(warnings, func(w string) bool { return w == "" }); len(warnings) > 0 {
		n.Kind = "look"
		n.Advice = "Warning: " + strings.Join(warnings, ". Also, ") + "."
	}
	return n
}

// confirm redirects to path, and shows text there with the warnings that are not empty.
func confirm(req *web.Request, path, text string, warnings ...string) error {
	return req.RedirectWithNote(path, withWarnings(web.Note{Kind: "ok", Text: text}, warnings))
}

// confirmPut is like confirm for the result of an account's or a domain's update.
func confirmPut(req *web.Request, path, text string, put wire.Put) error {
	n := web.Note{Kind: "ok", Text: text}
	if !put.Modified {
		n = web.Note{Text: req.Text("filter.same")}
	}
	return req.RedirectWithNote(path, withWarnings(n, append(strings.Split(put.Warning, "\n"), put.NoEffect)))
}

// withListWarnings is withWarnings for a change of an allowlist or blocklist.
func withListWarnings(n web.Note, result *wire.ListResult) web.Note {
	var warnings []string
	for _, w := range result.Warnings {
		warnings = append(warnings, w.Text)
	}
	return withWarnings(n, warnings)
}
