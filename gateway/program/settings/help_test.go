package settings

import "testing"

func TestFitHelp(t *testing.T) {
	const text = `
A paragraph is filled again if one of its lines is
too wide.

This one
fits.

List:
  get KEY  prints the value of KEY, or of a folder
  a term that is very long  has its description below

  put -if-version "$(get -json k | jq)" k 40
  eval "$(completion bash)"    # in ~/.bashrc
`
	const want = `
A paragraph is filled again if one of
its lines is too wide.

This one
fits.

List:
  get KEY  prints the value of KEY, or
           of a folder
  a term that is very long
      has its description below

  put -if-version \
      "$(get -json k | jq)" k 40
  eval "$(completion bash)" \
      # in ~/.bashrc
`
	if got := fitHelp(text, 40); got != want {
		t.Errorf("got%swant%s", got, want)
	}
}
