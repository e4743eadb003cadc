{% macro option(name, value="on") -%}
{{ name }}={{ value }}
{%- endmacro %}
{% macro section(name) %}
[{{ name }}]
{{ caller() }}
{% endmacro %}
