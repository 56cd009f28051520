{% macro numbers(owner) %} tests="{{ owner.number("testcase") }}" failures="{{ owner.number("failure") }}" errors="{{ owner.number("error") }}" skipped="{{ owner.number("skipped") }}"{% endmacro -%}
<?xml version="1.0" encoding="UTF-8"?>
<testsuites name="holdfast-chaos"{{ numbers(self) }}>
{%- for suite in suites %}
  <testsuite name="{{ suite.place }}{% if let Some((seed, _)) = suite.reproduce %}.seed-{{ seed }}{% endif %}"{{ numbers(suite) }} time="{{ suite.seconds }}"{% if let Some(at) = suite.started_at %} timestamp="{{ at }}"{% endif %}>
    {%- if let Some((seed, command)) = suite.reproduce %}
    <properties><property name="seed" value="{{ seed }}"/><property name="reproduce" value="{{ command }}"/></properties>
    {%- endif %}
    {%- for case in suite.cases %}
    <testcase classname="{{ suite.place }}.{{ case.class }}" name="{{ case.name }}" time="0">
      {%- if let Some(problem) = case.problem %}
      {%- if problem.element == "skipped" %}<skipped message="{{ problem.message }}"/>{% else %}
      <{{ problem.element }} type="{{ problem.kind }}" message="{{ problem.message }}">{{ problem.text }}
        {%- if let Some((_, command)) = suite.reproduce %}

reproduce: {{ command }}{% endif %}</{{ problem.element }}>
      {%- endif %}{% endif -%}
    </testcase>
    {%- endfor %}
  </testsuite>
{%- endfor %}
</testsuites>
