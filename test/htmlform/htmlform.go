// Package htmlform reads the forms of a page, so that tests can submit them as a browser would.
package htmlform

import (
	"cmp"
	"net/url"
	"slices"
	"strings"

	"golang.org/x/net/html"
)

// Form is a form as it is first displayed.
type Form struct {
	Method, Action string     // Action is empty for the page itself
	Values         url.Values // what a browser submits, except the button
	Buttons        []Button
	HasInput       bool // an input is enabled and visible, so Enter can submit the form
}

// Button is a submit button.
type Button struct {
	Method, Action string
	Name, Value    string
	Class          string
	Disabled       bool
	InRow          bool // in a table row or a list item
}

// Parse returns the forms of a page.
func Parse(page string) (forms []Form) {
	root, _ := html.Parse(strings.NewReader(page)) // only reading can fail
	for n := range root.Descendants() {
		if n.Type != html.ElementNode || n.Data != "form" {
			continue
		}
		f := Form{Method: strings.ToUpper(cmp.Or(attribute(n, "method"), "get")), Action: attribute(n, "action"), Values: url.Values{}}
		for child := range n.Descendants() {
			if child.Type == html.ElementNode {
				f.add(child, n)
			}
		}
		forms = append(forms, f)
	}
	return forms
}

func (f *Form) add(n, form *html.Node) {
	disabled, inRow := has(n, "disabled"), false
	for parent := n.Parent; parent != form; parent = parent.Parent {
		disabled = disabled || has(parent, "disabled")
		inRow = inRow || parent.Data == "tr" || parent.Data == "li"
	}
	name, value, kind := attribute(n, "name"), attribute(n, "value"), attribute(n, "type")
	switch {
	case n.Data == "button":
		f.Buttons = append(f.Buttons, Button{
			Method: strings.ToUpper(cmp.Or(attribute(n, "formmethod"), f.Method)), Action: cmp.Or(attribute(n, "formaction"), f.Action),
			Name: name, Value: value, Class: attribute(n, "class"), Disabled: disabled, InRow: inRow,
		})
	case disabled || name == "":
	case n.Data == "input":
		isVisible := kind != "hidden" && !has(n, "hidden")
		f.HasInput = f.HasInput || isVisible
		isChoice := kind == "checkbox" || kind == "radio"
		if !isChoice || has(n, "checked") {
			f.Values.Add(name, value)
		}
	case n.Data == "textarea":
		if n.FirstChild != nil {
			value = strings.ReplaceAll(n.FirstChild.Data, "\n", "\r\n")
		}
		f.Values.Add(name, value)
	case n.Data == "select":
		for option := range n.Descendants() {
			isChosen := !f.Values.Has(name) || has(option, "selected")
			if option.Data == "option" && isChosen {
				f.Values.Set(name, attribute(option, "value"))
			}
		}
	}
}

func has(n *html.Node, name string) bool {
	return slices.ContainsFunc(n.Attr, func(a html.Attribute) bool { return a.Key == name })
}

func attribute(n *html.Node, name string) string {
	for _, a := range n.Attr {
		if a.Key == name {
			return a.Val
		}
	}
	return ""
}
