package staff

import (
	"net/url"
	"strconv"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

const affectedPerPage = 50

// warningPage is the template data of the page that explains one topic and lists its current problems.
type warningPage struct {
	fixFrame
	Topic  topicHelp
	Report wire.TopicReport

	First, Last    int    // positions of the affected items on this page, from 1
	Previous, Next string // URLs; empty if there is no such page
}

// Fixes returns the buttons for the related pages.
func (p *warningPage) Fixes() []fixButton { return p.permitted(p.Topic.fixes...) }

func showWarningTopic(req *web.Request) error {
	topic := wire.Topic(req.HTTP.PathValue("topic"))
	offset, _ := strconv.Atoi(req.Query("offset"))
	offset = max(offset, 0)
	report, err := req.API.TopicReport(req.Ctx, string(topic), offset, affectedPerPage)
	if err != nil {
		return err
	}
	if offset > 0 && len(report.Affected) == 0 { // the list has become shorter
		return req.Redirect(req.HTTP.URL.EscapedPath())
	}
	help := helpFor(topic)
	p := &warningPage{fixFrame: fixFrame{web.Frame{Title: help.Title, Current: "dashboard"}}, Topic: help, Report: report, First: offset + 1, Last: offset + len(report.Affected)}
	pageAt := func(offset int) string { return "?offset=" + strconv.Itoa(offset) + "#affected" }
	if offset > 0 {
		p.Previous = pageAt(max(0, offset-affectedPerPage))
	}
	if p.Last < report.Total {
		p.Next = pageAt(p.Last)
	}
	return req.Render("warning", p)
}

// AffectedLink returns the page of an affected item, or "" if it has none.
func (p *warningPage) AffectedLink(text string) string {
	if p.Topic.affectedPath == "" {
		return ""
	}
	return p.Topic.affectedPath + url.QueryEscape(text)
}
