package fakeconsul

import (
	"fmt"

	"github.com/hashicorp/go-bexpr"
)

// withFilter parses ?filter for elements of type T, with the library that Consul uses, and calls serve with a function
// that applies it. A filter that can't be parsed or evaluated fails the test.
func withFilter[T any](c *Consul, r *request, serve func(matches func(T) bool) response) response {
	expression := r.query.Get("filter")
	if expression == "" {
		return serve(func(T) bool { return true })
	}
	var resp response
	evaluator, err := bexpr.CreateEvaluatorForType(expression, nil, *new(T))
	if err == nil {
		resp = serve(func(element T) (matches bool) {
			if err == nil {
				matches, err = evaluator.Evaluate(element)
			}
			return matches
		})
	}
	if err != nil {
		return c.unsupported(r, fmt.Sprintf("the filter %q (%v)", expression, err))
	}
	return resp
}
