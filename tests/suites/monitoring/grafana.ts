// Grafana's published types, joined so that a panel's `type` selects the type of its options.

import type * as bars from "@grafana/schema/dist/esm/raw/composable/bargauge/panelcfg/x/BarGaugePanelCfg_types.gen";
import type * as stat from "@grafana/schema/dist/esm/raw/composable/stat/panelcfg/x/StatPanelCfg_types.gen";
import type * as table from "@grafana/schema/dist/esm/raw/composable/table/panelcfg/x/TablePanelCfg_types.gen";
import type * as graph from "@grafana/schema/dist/esm/raw/composable/timeseries/panelcfg/x/TimeSeriesPanelCfg_types.gen";
import type * as raw from "@grafana/schema/dist/esm/raw/dashboard/x/Dashboard_types.gen";

/** JSON holds the values of enums. */
type Json<T> = T extends string ? `${T}` : T extends object ? { [K in keyof T]: Json<T[K]> } : T;

/** The package leaves the fields of a query to the data source. */
export interface Target {
  refId: string;
  datasource: raw.DataSourceRef;
  expr: string;
  legendFormat: string;
  format: "time_series" | "table";
  instant: boolean;
  range: boolean;
}
export type Annotation = raw.AnnotationQuery & { expr: string; step: string; titleFormat: string };

export type Field = Json<Omit<raw.FieldConfig, "custom">>;
type PanelOf<Type, Options, Custom = never> = Json<
  Omit<raw.Panel, "type" | "targets" | "options" | "fieldConfig">
> & {
  type: Type;
  targets: Target[];
  options: Json<Options>;
  fieldConfig: Omit<raw.FieldConfigSource, "defaults"> & {
    defaults: Field & { custom?: Json<Custom> };
  };
};

export type Panel =
  | PanelOf<"bargauge", bars.Options>
  | PanelOf<"stat", stat.Options>
  | PanelOf<"table", table.Options>
  | PanelOf<"timeseries", graph.Options, graph.FieldConfig>;

export type Variable = raw.VariableModel & { query: string };

export interface Dashboard extends Omit<raw.Dashboard, "panels"> {
  panels: (Panel | raw.RowPanel)[];
  annotations: { list: Annotation[] };
  templating: { list: Variable[] };
}
