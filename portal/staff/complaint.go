package staff

import (
	"net/http"
	"slices"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// complaintPage leads from a header that somebody has sent along to the customer whose message it was.
type complaintPage struct {
	web.Frame
	Text  string
	Wrong string
	Found *wire.HeaderCheck
	Told  *wire.Retold // what the text quotes without its header; nil: nothing
}

func newComplaint(v *web.Request, text string) *complaintPage {
	return &complaintPage{Frame: web.Frame{Title: "Trace an abuse complaint", Current: "history"}, Text: text}
}

func complaint(v *web.Request) error { return v.Render("complaint", newComplaint(v, "")) }

func judgeComplaint(v *web.Request) error {
	p := newComplaint(v, v.Form("header"))
	text := wire.HeaderLines(p.Text)
	received := receivedIn(text)
	p.Told = wire.RetoldIn(quotedIn(text))
	if len(received) == 0 {
		p.Wrong = "No Received header found. In the mail client, look for “View source” or “Internet headers”."
		return v.RenderStatus("complaint", http.StatusUnprocessableEntity, p)
	}
	var is wire.HeaderCheck
	for _, one := range append(enclosedIn(text), received) {
		var err error
		if is, err = v.API.CheckHeader(v.Ctx, wire.HeaderFields{Summary: []string{}, Received: one}); err != nil {
			return err
		}
		if is.Message != nil {
			break
		}
	}
	is.Means, is.Advice = capital(is.Means), capital(is.Advice)
	p.Found = &is
	return v.Render("complaint", p)
}

// quotedIn is what stands behind a header: its own sender and recipient are those of the complaint.
func quotedIn(text string) string {
	if head, quoted, ok := strings.Cut(strings.ReplaceAll(text, "\r", ""), "\n\n"); ok && len(receivedIn(head)) > 0 {
		return quoted
	}
	return text
}

// maxReceived is how many Received fields the API takes.
const maxReceived = 30

// maxEnclosed is how many headers of one text are asked about.
const maxEnclosed = 5

// enclosedIn gives the Received fields of each header in the source of a complaint, the last first: the spam
// stands behind the complaint's own header, which came through here, too. Of one header alone there is none.
func enclosedIn(text string) (all [][]string) {
	var block strings.Builder
	end := func() {
		if fields := receivedIn(block.String()); len(fields) > 0 {
			all = append(all, fields)
		}
		block.Reset()
	}
	for line := range strings.Lines(text) {
		if strings.Trim(line, ">| \t\r\n") == "" {
			end()
		}
		block.WriteString(line)
	}
	end()
	if len(all) < 2 {
		return nil
	}
	slices.Reverse(all)
	return all[:min(len(all), maxEnclosed)]
}

// receivedIn gives the Received fields of a header that somebody has pasted, quoted or not.
func receivedIn(text string) (all []string) {
	const name = "received:"
	open := false
	for line := range strings.Lines(text) {
		line = strings.TrimRight(strings.TrimLeft(line, ">| "), "\r\n")
		switch {
		case len(line) >= len(name) && strings.EqualFold(line[:len(name)], name):
			if open = len(all) < maxReceived; open {
				all = append(all, line[len(name):])
			}
		case open && !fieldBegins(line) && line != "":
			all[len(all)-1] += " " + line
		default:
			open = false
		}
	}
	return all
}

// fieldBegins tells a new field from the rest of the one before, which pasting may have moved to the left.
func fieldBegins(line string) bool {
	name, _, ok := strings.Cut(line, ":")
	return ok && name != "" && !strings.ContainsAny(name, " \t,;([<")
}
